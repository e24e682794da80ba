"""One end of the connections in the firewall suite.

serve NAME       answers on the TCP and UDP ports 8000 and 8001 with `NAME CLIENT_ADDRESS`, and takes requests on port 7000
probe TARGET...  prints what each target answers, as a JSON list

A target is `tcp:ADDRESS:PORT`, `udp:ADDRESS:PORT[:SOURCE_PORT]`, `open:ADDRESS:PORT` (only connects), `dns:ADDRESS:53` or
`seen`, the datagrams that `serve` has received. A request is `GET /TARGET,TARGET`.
"""

import json
import socket
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress

QUERY = b"\0\1\1\0\0\1\0\0\0\0\0\0\x0akubernetes\7default\3svc\7cluster\5local\0\0\1\0\1"
seen = set()


def probe(target, timeout=0.7):
    if target == "seen":
        return " ".join(sorted(seen))
    kind, address, port, *source = target.split(":")
    is_stream = kind in ("tcp", "open")
    with socket.socket(socket.AF_INET, socket.SOCK_STREAM if is_stream else socket.SOCK_DGRAM) as client:
        client.settimeout(timeout)
        try:
            if source:
                client.bind(("", int(source[0])))
            client.connect((address, int(port)))
            if kind == "open":
                return "open"
            if not is_stream:
                client.send(QUERY if kind == "dns" else b"probe")
            answer = client.recv(512)
            return "answered" if kind == "dns" else answer.decode()
        except TimeoutError:
            return "dropped"
        except ConnectionRefusedError:
            return "refused"
        except OSError as error:
            return str(error)


def probe_all(targets):
    with ThreadPoolExecutor(len(targets)) as pool:
        return json.dumps(list(pool.map(probe, targets)))


def start(function, *arguments):
    threading.Thread(target=function, args=arguments, daemon=True).start()


def echo(connection, greeting):
    with connection, suppress(OSError):
        connection.sendall(greeting)
        while data := connection.recv(512):
            connection.sendall(data)


def serve_tcp(server, name):
    while True:
        connection, (address, _) = server.accept()
        start(echo, connection, f"{name} {address}".encode())


def serve_udp(server, name):
    while True:
        data, client = server.recvfrom(512)
        seen.add(data.decode())
        with suppress(OSError):
            server.sendto(f"{name} {client[0]}".encode(), client)


def serve(name):
    for port in (8000, 8001):
        start(serve_tcp, socket.create_server(("", port)), name)
        server = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
        server.bind(("", port))
        start(serve_udp, server, name)
    control = socket.create_server(("", 7000))
    while True:
        with control.accept()[0] as connection, suppress(OSError, IndexError):
            path = connection.recv(65536).decode().split()[1]
            connection.sendall(b"HTTP/1.0 200 OK\r\n\r\n" + probe_all(path[1:].split(",")).encode())


if __name__ == "__main__":
    if sys.argv[1] == "serve":
        serve(sys.argv[2])
    else:
        print(probe_all(sys.argv[2:]))
