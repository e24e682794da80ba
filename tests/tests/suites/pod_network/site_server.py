"""A server of the site around a node. It resolves every name to 203.0.113.9, and answers on TCP port 7000 four seconds after the client's FIN."""

import socket
import threading
import time


def resolve():
    server = socket.socket(type=socket.SOCK_DGRAM)
    server.bind(("", 53))
    while True:
        query, client = server.recvfrom(512)
        question = query[12 : query.index(0, 12) + 5]
        answer = b"\xc0\x0c\0\1\0\1\0\0\0\5\0\4" + socket.inet_aton("203.0.113.9")
        server.sendto(query[:2] + b"\x81\x80\0\1\0\1\0\0\0\0" + question + answer, client)


listener = socket.create_server(("", 7000))
threading.Thread(target=resolve, daemon=True).start()
while True:
    with listener.accept()[0] as connection:
        while connection.recv(512):
            pass
        time.sleep(4)
        connection.sendall(b"result")
