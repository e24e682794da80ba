"""Reads the files that hold the large parts of packed values."""

import mmap
import os

PREFIX = "raftsman-task."
# A mapping keeps a file descriptor open, so only the largest blobs get one.
MAPPED_BYTES_MIN = 16 << 20


class Blobs:
    def __init__(self, directories: list[str]) -> None:
        self.directories = directories

    def path(self, digest: str) -> str:
        for directory in self.directories:
            if os.path.exists(path := f"{directory}/{PREFIX}{digest}"):
                return path
        raise FileNotFoundError(f"{PREFIX}{digest}, which has data of the call, is not in {self.directories}")

    def resolve(self, content_or_digest: bytes | str) -> bytes:
        if isinstance(content_or_digest, bytes):
            return content_or_digest
        with open(self.path(content_or_digest), "rb") as file:
            return file.read()

    def writable_copy(self, digest: str) -> bytearray | mmap.mmap:
        with open(self.path(digest), "rb") as file:
            size = os.fstat(file.fileno()).st_size
            if size >= MAPPED_BYTES_MIN:
                return mmap.mmap(file.fileno(), size, access=mmap.ACCESS_COPY)
            file.readinto(content := bytearray(size))
            return content
