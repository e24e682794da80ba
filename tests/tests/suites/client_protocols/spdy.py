"""Enough of a SPDY/3.1 client to send stdin and leave."""

import socket
import struct
import zlib

import api

SYN_STREAM, RST_STREAM, GOAWAY = 1, 3, 7
CANCEL = 5


class Session:
    def __init__(self, path):
        plain = socket.create_connection((api.ADDRESS.hostname, api.ADDRESS.port), timeout=api.TIMEOUT)
        self.socket = api.TLS.wrap_socket(plain, server_hostname=api.ADDRESS.hostname)
        self.headers = zlib.compressobj()
        head = [f"POST {path} HTTP/1.1", f"Host: {api.ADDRESS.netloc}", f"Authorization: Bearer {api.TOKEN}"]
        head += ["Connection: Upgrade", "Upgrade: SPDY/3.1", f"X-Stream-Protocol-Version: {api.V4}", "", ""]
        self.socket.sendall("\r\n".join(head).encode())
        response = b""
        while not response.endswith(b"\r\n\r\n"):
            byte = self.socket.recv(1)
            assert byte, response
            response += byte
        assert response.startswith(b"HTTP/1.1 101"), response

    def open(self, stream, kind):
        words = b"".join(struct.pack(">I", len(word)) + word for word in (b"streamtype", kind))
        block = self.headers.compress(struct.pack(">I", 1) + words) + self.headers.flush(zlib.Z_SYNC_FLUSH)
        self._control(SYN_STREAM, struct.pack(">IIH", stream, 0, 0) + block)

    def send(self, stream, data):
        self.socket.sendall(struct.pack(">II", stream, len(data)) + data)

    def reset(self, stream):
        self._control(RST_STREAM, struct.pack(">II", stream, CANCEL))

    def leave(self):
        self._control(GOAWAY, bytes(8))
        while self.socket.recv(4096):
            pass
        self.socket.close()

    def _control(self, kind, body):
        self.socket.sendall(struct.pack(">HHI", 0x8003, kind, len(body)) + body)
