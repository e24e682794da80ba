"""A site's resolver for the tests: resolver.py LISTEN_ADDRESS ANSWER.

db.example.org has the address ANSWER, and big.example.org 100 addresses, which need TCP. Queries for slow.example.org get no response.
Everything else is NXDOMAIN; like some real servers, so is a missing type.
"""

import socket
import socketserver
import struct
import sys
import threading

ADDRESSES = {b"db.example.org": [sys.argv[2]], b"big.example.org": [f"198.51.100.{host}" for host in range(100)]}


def respond(query, limit):
    labels, end = [], 12
    while query[end]:
        labels.append(query[end + 1 : end + 1 + query[end]])
        end += 1 + query[end]
    name, question = b".".join(labels).lower(), query[12 : end + 5]
    if name.endswith(b"slow.example.org"):
        return None
    addresses = ADDRESSES.get(name, []) if question[-4:-2] == b"\0\1" else []
    records = [struct.pack(">HHHIH", 0xC00C, 1, 1, 30, 4) + socket.inet_aton(address) for address in addresses]
    flags = 0x8180 if records else 0x8183
    if 12 + len(question) + 16 * len(records) > limit:
        flags, records = flags | 0x200, []
    return query[:2] + struct.pack(">HHHHH", flags, 1, len(records), 0, 0) + question + b"".join(records)


class Udp(socketserver.BaseRequestHandler):
    def handle(self):
        if response := respond(self.request[0], 512):
            self.request[1].sendto(response, self.client_address)


class Tcp(socketserver.StreamRequestHandler):
    def handle(self):
        if response := respond(self.rfile.read(int.from_bytes(self.rfile.read(2), "big")), 65535):
            self.wfile.write(len(response).to_bytes(2, "big") + response)


threading.Thread(target=socketserver.ThreadingTCPServer((sys.argv[1], 53), Tcp).serve_forever, daemon=True).start()
socketserver.UDPServer((sys.argv[1], 53), Udp).serve_forever()
