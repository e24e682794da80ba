"""Sets large content aside under its digest, so that equal content is sent and stored once."""

import hashlib
import pickle
import threading

BYTES_MIN = 64 << 10
RECENT_BYTES_MAX = 64 << 20
SAMPLE_BYTES = 64


class Recent:
    """The last blobs. Comparing content with one is several times faster than copying and hashing it."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._blobs: dict[tuple[int, bytes], tuple[str, bytes]] = {}
        self._size = 0

    def snapshot(self, view: memoryview) -> tuple[str, bytes]:
        key = (len(view), view[:: len(view) // SAMPLE_BYTES or 1].tobytes())
        if (known := self._blobs.get(key)) and known[1].startswith(view):
            return known
        content = view.tobytes()
        blob = (hashlib.sha256(content).hexdigest(), content)
        if len(content) <= RECENT_BYTES_MAX:
            with self._lock:
                if key not in self._blobs:
                    self._size += len(content)
                self._blobs[key] = blob
                while self._size > RECENT_BYTES_MAX:
                    self._size -= len(self._blobs.pop(next(iter(self._blobs)))[1])
        return blob


recent = Recent()


def add(blobs: dict[str, bytes], content: bytes | pickle.PickleBuffer) -> str:
    digest, snapshot = recent.snapshot(memoryview(content) if isinstance(content, bytes) else content.raw())
    blobs[digest] = snapshot
    return digest


def add_if_large(blobs: dict[str, bytes], content: bytes) -> bytes | str:
    return content if len(content) < BYTES_MIN else add(blobs, content)
