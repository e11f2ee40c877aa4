import java.net.InetAddress;
import java.net.UnknownHostException;

/** Prints a line with name and address for each address of the names in the arguments, or with "missing". */
class Lookup {
    public static void main(String[] names) {
        for (String name : names) {
            try {
                for (InetAddress address : InetAddress.getAllByName(name)) {
                    System.out.println(name + " " + address.getHostAddress());
                }
            } catch (UnknownHostException missing) {
                System.out.println(name + " missing");
            }
        }
    }
}
