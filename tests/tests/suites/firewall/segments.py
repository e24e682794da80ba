"""Serves one TCP connection on port 8100, and sends segments outside its window. Prints whether the connection survived."""

import socket
import struct

RESET, ACK = 0x04, 0x10


def checksum(data):
    total = sum(struct.unpack(f"!{len(data) // 2}H", data))
    while total >> 16:
        total = (total & 0xFFFF) + (total >> 16)
    return ~total & 0xFFFF


def segments(raw, port):
    """The sequence number, acknowledgment and flags of each segment that has arrived from the client."""
    while True:
        try:
            packet = raw.recv(2048)
        except BlockingIOError:
            return
        source, _, sequence, acknowledged, _, flags = struct.unpack("!HHIIBB", packet[20:34])
        if source == port:
            yield sequence, acknowledged, flags


def round_trip(connection):
    connection.sendall(b"ping")
    assert connection.recv(16) == b"ping"


def main():
    raw = socket.socket(socket.AF_INET, socket.SOCK_RAW, socket.IPPROTO_TCP)
    raw.setblocking(False)
    server = socket.create_server(("", 8100))
    server.settimeout(60)
    connection, (client, port) = server.accept()
    connection.settimeout(30)
    round_trip(connection)
    theirs, ours, _ = list(segments(raw, port))[-1]
    pseudo_header = socket.inet_aton(connection.getsockname()[0]) + socket.inet_aton(client) + struct.pack("!HH", 6, 20)
    for sequence, acknowledged in ((ours + 2**30, theirs + 4), (ours, theirs + 2**30)):
        header = struct.pack("!HHIIBBH", 8100, port, sequence % 2**32, acknowledged % 2**32, 5 << 4, ACK, 512)
        raw.sendto(header + struct.pack("!HH", checksum(pseudo_header + header), 0), (client, 0))
    round_trip(connection)
    print("reset" if any(flags & RESET for _, _, flags in segments(raw, port)) else "survived")


main()
