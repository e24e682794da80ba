"""Both ends of a transfer that has no reply. The sender exits as soon as its socket has taken the data.

A stream starts with its name, in which these words direct the receiver: `slow` reads slowly, `half` closes its own direction first, and
`abort` resets. Unless slow, it reads nothing before the file `go` or `NAME.go` exists, or a RST arrives. It writes its result to `NAME.got`.
"""

import contextlib
import select
import socket
import sys
import threading
import time
from pathlib import Path

PORT = 9000
HEADER = 32
TCP_RTO_MAX_MS = 44


def write(stream, name, size):
    if "slow" not in name:
        stream.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, int(size))
    if "orphan" in name:
        # From Linux 6.15 on, this makes the kernel give up on a closed socket after seconds instead of minutes.
        with contextlib.suppress(OSError):
            stream.setsockopt(socket.IPPROTO_TCP, TCP_RTO_MAX_MS, 1000)
    stream.sendall(name.encode().ljust(int(size)))
    if "half" in name:
        stream.recv(1)


def read(stream, directory):
    name = stream.recv(HEADER, socket.MSG_WAITALL).decode().strip()
    if "half" in name:
        stream.shutdown(socket.SHUT_WR)
    errors, total, end = select.poll(), HEADER, "FIN"
    errors.register(stream, select.POLLERR)
    while not ("slow" in name or Path(directory, "go").exists() or Path(directory, name + ".go").exists() or errors.poll(200)):
        pass
    try:
        while "abort" not in name and (chunk := stream.recv(65536)):
            total += len(chunk)
            time.sleep(len(chunk) / 500_000)
    except ConnectionResetError:
        end = "RST"
    stream.close()
    Path(directory, name + ".got").write_text(f"{total} {end}\n")


def small_window(family=socket.AF_INET):
    stream = socket.socket(family)
    stream.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 16384)
    return stream


def connect(host):
    while (stream := small_window(socket.AF_INET6 if ":" in host else socket.AF_INET)).connect_ex((host, PORT)):
        time.sleep(0.2)
    return stream


def listen():
    listener = small_window()
    listener.bind(("", PORT))
    listener.listen(256)
    return listener


def send(name, size, host):
    write(connect(host), name, size)


def serve(name, size):
    write(listen().accept()[0], name, size)


def receive(directory):
    listener = listen()
    while True:
        threading.Thread(target=read, args=(listener.accept()[0], directory)).start()


def fetch(directory, host):
    read(connect(host), directory)


def outlive(host):
    """Writes to a server after it has exited, until that fails."""
    stream = connect(host)
    while stream.recv(65536):
        pass
    while not Path("/tmp/server-ended").exists():
        time.sleep(0.2)
    with contextlib.suppress(ConnectionError):
        while True:
            stream.send(b"goodbye")
            time.sleep(0.2)


def send_udp(count, host):
    for _ in range(int(count)):
        socket.socket(type=socket.SOCK_DGRAM).sendto(bytes(1000), (host, PORT))


def receive_udp(directory, count):
    datagrams = socket.socket(type=socket.SOCK_DGRAM)
    datagrams.bind(("", PORT))
    Path(directory, "bound.got").write_text("yes\n")
    total = sum(len(datagrams.recv(2000)) for _ in range(int(count)))
    Path(directory, "udp.got").write_text(f"{total}\n")


COMMANDS = {command.__name__: command for command in [send, serve, receive, fetch, outlive, send_udp, receive_udp]}
COMMANDS[sys.argv[1]](*sys.argv[2:])
