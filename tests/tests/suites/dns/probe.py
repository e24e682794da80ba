"""Raw DNS queries from inside a Pod, to the nameserver of its resolv.conf: probe.py COMMAND [ARGUMENT...]"""

import contextlib
import random
import signal
import socket
import struct
import sys
import time
from pathlib import Path


def nameserver():
    return next(line.split()[1] for line in Path("/etc/resolv.conf").read_text().splitlines() if line.startswith("nameserver")), 53


def query(name):
    labels = b"".join(bytes([len(label)]) + label.encode() for label in name.split("."))
    return random.randbytes(2) + struct.pack(">HHHHH", 0x100, 1, 0, 0, 0) + labels + b"\0\0\1\0\1"


def udp(server=None, timeout=30):
    connection = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
    connection.settimeout(timeout)
    connection.connect(server or nameserver())
    return connection


def resolve(connection, packet):
    """Sends one query, with no retry, and requires an address in the response."""
    connection.send(packet)
    response = connection.recv(4096)
    assert response[:2] == packet[:2] and response[3] & 15 == 0 and response[7] > 0, response


def malformed(name):
    """Prints the response code for a name whose compression pointer points at itself, then sends damaged packets."""
    connection, valid = udp(), query(name)
    connection.send(valid[:12] + b"\xc0\x0c\0\1\0\1")
    print(connection.recv(4096)[3] & 15)
    generator = random.Random(1)
    for length in range(300):
        damaged = valid[: length % len(valid)] + generator.randbytes(length * 5)
        connection.send(damaged)
        with socket.create_connection(nameserver(), 30) as stream, contextlib.suppress(OSError):
            stream.sendall(damaged)


def burst():
    """Sends the queries of 400 concurrent lookups, without retries, and prints how many got an address."""
    connections = [udp() for _ in range(400)]
    for number, connection in enumerate(connections * 2):
        connection.send(query(f"host{number}.late.example.org"))
    print(sum(connection.recv(4096)[7] for connection in connections * 2))


def flood(name):
    """Takes all the TCP connections and forwarded queries that it can get, and sends queries without reading the responses."""
    streams = []
    for _ in range(600):
        with contextlib.suppress(OSError):
            streams.append(socket.create_connection(nameserver(), 30))
    connection, packets = udp(), [query(name), query("slow.example.org")]
    print("flooding", flush=True)
    while True:
        for packet in packets:
            connection.send(packet)


def is_served(address, port):
    """Prints whether a server responds over UDP, and over TCP."""
    packet, server, served = query("kubernetes.default.svc.cluster.local"), (address, int(port)), []
    for kind, prefix in [(socket.SOCK_DGRAM, b""), (socket.SOCK_STREAM, len(packet).to_bytes(2, "big"))]:
        connection = socket.socket(socket.AF_INET, kind)
        connection.settimeout(1)
        try:
            connection.connect(server)
            connection.send(prefix + packet)
            served.append(bool(connection.recv(4096)))
        except OSError:
            served.append(False)
    print(*served)


def echo():
    stream = socket.create_server(("", 7000)).accept()[0]
    while data := stream.recv(1):
        stream.sendall(data)


def steady(name, directory):
    """Resolves a Service's name and uses one connection to it until SIGUSR1. Any failure ends the Pod."""
    signal.signal(signal.SIGUSR1, lambda *_: sys.exit(0))
    stream, rounds = None, 0
    while not stream:
        with contextlib.suppress(OSError):
            stream = socket.create_connection((name, 7000), 5)
        time.sleep(0.1)
    stream.settimeout(30)
    while True:
        with udp() as connection:
            resolve(connection, query(name))
        stream.sendall(b"x")
        assert stream.recv(1) == b"x"
        rounds += 1
        Path(directory, "rounds").write_text(str(rounds))
        time.sleep(0.005)


def latency(name, count):
    connection, packet, times = udp(), query(name), []
    for _ in range(int(count)):
        start = time.perf_counter()
        resolve(connection, packet)
        times.append((time.perf_counter() - start) * 1000)
    times.sort()
    print(f"{len(times)} queries: median {times[len(times) // 2]:.3f} ms, p99 {times[len(times) * 99 // 100]:.3f} ms")


COMMANDS = {command.__name__: command for command in [malformed, burst, flood, is_served, echo, steady, latency]}
COMMANDS[sys.argv[1]](*sys.argv[2:])
