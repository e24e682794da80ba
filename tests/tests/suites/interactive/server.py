"""An HTTP server for the tests and the benchmark of `job forward`. Its argument is the port."""

import os
import socket
import socketserver
import struct
import sys
import time
import uuid

NAME = uuid.uuid4().hex.encode()


class Handler(socketserver.StreamRequestHandler):
    def handle(self) -> None:
        path = self.rfile.readline().split()[1]
        self.rfile.readline()
        self.wfile.write(b"HTTP/1.0 200 OK\r\n\r\n")
        if path == b"/endless":
            # It starts slowly, so that a download that is aborted at once has not filled every buffer on its way.
            for _ in range(10):
                self.wfile.write(bytes(1 << 10))
                time.sleep(0.1)
            while True:
                self.wfile.write(bytes(1 << 16))
        elif path == b"/echo":
            # Responds only after the end of the input.
            self.wfile.write(self.rfile.read())
        elif path == b"/lines":
            for line in self.rfile:
                self.wfile.write(line)
        elif path.startswith(b"/download/"):
            for _ in range(int(path.split(b"/")[2])):
                self.wfile.write(bytes(1 << 20))
        elif path.startswith(b"/upload/"):
            for _ in range(int(path.split(b"/")[2])):
                self.rfile.read(1 << 20)
        elif path == b"/half":
            self.connection.shutdown(socket.SHUT_WR)
            self.rfile.read()
        elif path == b"/reset":
            self.connection.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
            os.close(self.connection.detach())
        elif path == b"/exit":
            os._exit(0)
        else:
            self.wfile.write(NAME)


class Server(socketserver.ThreadingTCPServer):
    allow_reuse_address = True
    daemon_threads = True
    request_queue_size = 512

    def handle_error(self, request: object, client_address: object) -> None:
        print(f"aborted: {sys.exc_info()[1]}", flush=True)


Server(("127.0.0.1", int(sys.argv[1])), Handler).serve_forever()
