"""A warm worker's connection to its client, and the blobs that arrive over it.

The client runs a bridge with `pods/exec`. That passes its stdin and stdout over the worker's socket, and lives until the
worker closes that connection. So no byte is copied through it.
"""

import contextlib
import io
import os
import socket

from . import frames, pipes


class Link:
    def __init__(self, bridge: socket.socket, stdin: int, stdout: int) -> None:
        self.bridge = bridge
        self.input = stdin
        self.outbox = pipes.Outbox(stdout)
        self.decoder = frames.Decoder()

    def read(self) -> list[frames.Frame] | None:
        """None: the session has ended."""
        try:
            data = os.read(self.input, pipes.READ_BYTES)
        except BlockingIOError:
            return []
        except OSError:
            return None
        return self.decoder.feed(data) if data else None

    def close(self) -> None:
        os.close(self.input)
        os.close(self.outbox.descriptor)
        self.bridge.close()


class Blobs:
    """The files from which `Session` loads large values."""

    def __init__(self, directory: str) -> None:
        self.directory = directory
        self.digests: set[str] = set()
        self.partial: io.FileIO | None = None

    def append(self, piece: bytes) -> None:
        self.partial = self.partial or io.FileIO(f"{self.directory}/partial", "w")
        view = memoryview(piece)
        while view:
            view = view[self.partial.write(view) :]

    def finish(self, digest: str) -> None:
        self.append(b"")
        self.abandon()
        os.rename(f"{self.directory}/partial", self.path(digest))
        self.digests.add(digest)

    def abandon(self) -> None:
        """The next piece begins a new blob."""
        if self.partial:
            self.partial.close()
            self.partial = None

    def drop(self, digest: str) -> None:
        self.digests.discard(digest)
        with contextlib.suppress(FileNotFoundError):
            os.unlink(self.path(digest))

    def path(self, digest: str) -> str:
        return f"{self.directory}/raftsman-task.{digest}"
