"""Writes to a pipe without blocking."""

import collections
import itertools
import os

# POSIX promises 16, and Linux and macOS allow 1,024.
BUFFERS_PER_WRITE = 512
READ_BYTES = 1 << 16


class Outbox:
    def __init__(self, descriptor: int) -> None:
        os.set_blocking(descriptor, False)
        self.descriptor = descriptor
        self.buffers: collections.deque[bytes | memoryview] = collections.deque()

    def add(self, *buffers: bytes | memoryview) -> None:
        self.buffers.extend(buffers)

    def flush(self) -> None:
        """Writes what fits. If the reader is gone, discards everything; its own output then ends too."""
        while self.buffers:
            try:
                written = os.writev(self.descriptor, list(itertools.islice(self.buffers, BUFFERS_PER_WRITE)))
            except BlockingIOError:
                return
            except (BrokenPipeError, ConnectionResetError):
                return self.buffers.clear()
            while self.buffers and written >= len(self.buffers[0]):
                written -= len(self.buffers.popleft())
            if written:
                self.buffers[0] = memoryview(self.buffers[0])[written:]
                return
