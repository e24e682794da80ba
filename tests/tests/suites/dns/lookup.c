/* Prints the addresses of a name. Built with musl, which asks for A and AAAA at once and fails if either gets NXDOMAIN. */
#include <netdb.h>
#include <stdio.h>

int main(int argc, char **argv) {
    struct addrinfo hints = {.ai_socktype = SOCK_STREAM}, *found;
    char address[64];
    if (argc != 2 || getaddrinfo(argv[1], NULL, &hints, &found) != 0) return 1;
    for (; found; found = found->ai_next) {
        if (getnameinfo(found->ai_addr, found->ai_addrlen, address, sizeof address, NULL, 0, NI_NUMERICHOST) != 0) return 1;
        puts(address);
    }
    return 0;
}
