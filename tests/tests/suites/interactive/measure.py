"""The client of scripts/bench_forward.sh, for server.py.

    measure.py PORT MIB
"""

import socket
import statistics
import sys
import time
from collections.abc import Callable

PORT = int(sys.argv[1])
MIB = int(sys.argv[2])
HEADER = b"HTTP/1.0 200 OK\r\n\r\n"


def begin(path: str) -> socket.socket:
    connection = socket.create_connection(("127.0.0.1", PORT))
    connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    connection.sendall(f"GET {path} HTTP/1.0\r\n\r\n".encode())
    assert connection.recv(len(HEADER), socket.MSG_WAITALL) == HEADER
    return connection


def transfer(path: str, upload_mib: int = 0) -> int:
    with begin(path) as connection:
        for _ in range(upload_mib):
            connection.sendall(bytes(1 << 20))
        return sum(map(len, iter(lambda: connection.recv(1 << 20), b"")))


def seconds(work: Callable[[], object], times: int = 1) -> float:
    durations = []
    for _ in range(times):
        start = time.perf_counter()
        work()
        durations.append(time.perf_counter() - start)
    return statistics.median(durations)


def download() -> None:
    assert transfer(f"/download/{MIB}") == MIB << 20


down = MIB / seconds(download)
up = MIB / seconds(lambda: transfer(f"/upload/{MIB}", MIB))
new = seconds(lambda: transfer("/"), 50)
with begin("/lines") as lines:
    trip = seconds(lambda: (lines.sendall(b"\n"), lines.recv(1)), 500)
print(f"download {down:.0f} MiB/s, upload {up:.0f} MiB/s, round trip {trip * 1000:.2f} ms, new connection {new * 1000:.1f} ms")
