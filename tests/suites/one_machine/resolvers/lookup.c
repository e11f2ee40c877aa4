// Prints a line with name and address for each address of the names in the arguments, or with "missing".
#include <netdb.h>
#include <stdio.h>

int main(int count, char **names) {
    for (int i = 1; i < count; i++) {
        struct addrinfo hints = {.ai_socktype = SOCK_STREAM}, *found;
        int error = getaddrinfo(names[i], NULL, &hints, &found);
        if (error) {
            printf("%s %s\n", names[i], error == EAI_NONAME ? "missing" : gai_strerror(error));
            continue;
        }
        for (struct addrinfo *one = found; one; one = one->ai_next) {
            char text[NI_MAXHOST] = "";
            getnameinfo(one->ai_addr, one->ai_addrlen, text, sizeof text, NULL, 0, NI_NUMERICHOST);
            printf("%s %s\n", names[i], text);
        }
        freeaddrinfo(found);
    }
}
