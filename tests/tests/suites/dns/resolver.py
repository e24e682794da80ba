"""A site's resolver for the tests: resolver.py LISTEN_ADDRESS ANSWER.

db.example.org has the address ANSWER, and big.example.org 100 addresses, which need TCP. Queries for slow.example.org get no response.
Names below late.example.org have the address ANSWER, after a second.
Everything else is NXDOMAIN; like some real servers, so is a missing type.
"""

import queue
import socket
import socketserver
import struct
import sys
import threading
import time

SO_RCVBUFFORCE = 33
LATE = queue.SimpleQueue()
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
    if name.endswith(b".late.example.org"):
        addresses = [sys.argv[2]]
    records = [struct.pack(">HHHIH", 0xC00C, 1, 1, 30, 4) + socket.inet_aton(address) for address in addresses]
    flags = 0x8180 if records else 0x8183
    if 12 + len(question) + 16 * len(records) > limit:
        flags, records = flags | 0x200, []
    return query[:2] + struct.pack(">HHHHH", flags, 1, len(records), 0, 0) + question + b"".join(records)


class Udp(socketserver.BaseRequestHandler):
    def handle(self):
        if response := respond(self.request[0], 512):
            if b"\4late" in response:
                LATE.put((time.monotonic() + 1, response, self.client_address))
            else:
                self.request[1].sendto(response, self.client_address)


class Tcp(socketserver.StreamRequestHandler):
    def handle(self):
        if response := respond(self.rfile.read(int.from_bytes(self.rfile.read(2), "big")), 65535):
            self.wfile.write(len(response).to_bytes(2, "big") + response)


def send_late():
    while True:
        due, response, client = LATE.get()
        time.sleep(max(0, due - time.monotonic()))
        udp.socket.sendto(response, client)


udp = socketserver.UDPServer((sys.argv[1], 53), Udp)
udp.socket.setsockopt(socket.SOL_SOCKET, SO_RCVBUFFORCE, 4 << 20)
threading.Thread(target=send_late, daemon=True).start()
threading.Thread(target=socketserver.ThreadingTCPServer((sys.argv[1], 53), Tcp).serve_forever, daemon=True).start()
udp.serve_forever()
