// Prints a line with name and address for each address of the names in the arguments, or with "missing".
package main

import (
	"errors"
	"fmt"
	"net"
	"os"
)

func main() {
	for _, name := range os.Args[1:] {
		addresses, err := net.LookupHost(name)
		var failure *net.DNSError
		if errors.As(err, &failure) && failure.IsNotFound {
			fmt.Println(name, "missing")
		} else if err != nil {
			fmt.Println(name, err)
		}
		for _, address := range addresses {
			fmt.Println(name, address)
		}
	}
}
