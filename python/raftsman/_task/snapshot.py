"""Passes the files of `collect=` on to a task's next attempt, as hard links in its checkpoint.

That is safe only while each call that returns has created and closed files of its own, and nothing else changes any.
On any doubt the snapshot is discarded, and the next attempt repeats all calls.

A killed call may have written through a link, so a manifest, in the journal's format, has each call's checksums.
"""

import contextlib
import json
import marshal
import os
import shutil
import stat
import sys
import threading
import time
import zlib
from collections.abc import Iterator

from . import journal

# Scanning after each call takes quadratic time, so a process gets this many entries, and more as its calls take time.
ENTRIES, ENTRIES_PER_SECOND = 1_000_000, 20_000

# A file's inode, mode, size and modification time, or None for a directory.
Version = tuple[int, int, int, int] | None


class UnsafeError(Exception):
    """Says why the files cannot be passed on."""


class Snapshot:
    def __init__(self, root: str) -> None:
        self.root, self.directory = root, f"{root}/{journal.DIRECTORY}/files"
        self.manifest = f"{root}/{journal.DIRECTORY}/manifest"
        self.paths = [os.path.relpath(os.path.join(root, it), root) for it in json.loads(os.environ[journal.COLLECTS])]
        self.seen: dict[str, Version] = {}
        self.scanned, self.began = 0, time.monotonic()

    def exists(self) -> bool:
        return os.path.exists(self.manifest)

    def remove(self) -> None:
        if self.exists():
            os.unlink(self.manifest)
        shutil.rmtree(self.directory, ignore_errors=True)

    @contextlib.contextmanager
    def discarding_on_error(self) -> Iterator[None]:
        try:
            yield
        except (OSError, UnsafeError) as error:
            self.remove()
            print(f"raftsman: a retry repeats all calls of this task, to get its files right: {error}", file=sys.stderr)

    def entries(self) -> list[tuple[str, Version, int]]:
        return [entry for _, data in journal.read(self.manifest).values() for entry in marshal.loads(data)]

    def restore(self, returned: set[int]) -> bool:
        """Restores the files of exactly these calls, or else starts an empty snapshot."""
        if returned and self.exists():
            with self.discarding_on_error():
                records, end = journal.scan(self.manifest)
                if records.keys() != returned or end != os.path.getsize(self.manifest):
                    raise UnsafeError("the last attempt did not record all of them")
                for path, version, expected in self.entries():
                    if version and checksum(f"{self.directory}/{path}") != expected:
                        raise UnsafeError(f"{path} has changed")
        if not (is_usable := bool(returned) and self.exists()):
            self.remove()
        with self.discarding_on_error():
            open(self.manifest, "ab").close()
            for path, version, _ in self.entries():
                link(f"{self.directory}/{path}", f"{self.root}/{path}", version)
            self.seen = self.scan()
        return is_usable

    def update(self, returned: int | None) -> None:
        """Adds the files of a call that has returned. Without one, there must be no new file."""
        if not self.exists():
            return
        with self.discarding_on_error():
            found = self.scan()
            new = self.created(found)
            self.seen = found
            if returned is not None:
                self.add(returned, new)
            elif stray := next(filter(new.get, new), None):
                raise UnsafeError(f"{stray} is not from a call that returned")

    def created(self, found: dict[str, Version]) -> dict[str, Version]:
        """The entries of a scan that are new since the last update. No other may have changed."""
        for path, _ in self.seen.items() - found.items():
            raise UnsafeError(f"{path} has changed")
        return {path: version for path, version in found.items() if path not in self.seen}

    def catch_up(self) -> None:
        """For the supervisor, which has not seen its child's updates."""
        if self.exists():
            self.seen = {path: version for path, version, _ in self.entries()} | self.seen

    def add(self, call: int, new: dict[str, Version]) -> None:
        if not any(new.values()):
            raise UnsafeError(f"call {call} has created no file")
        if threading.active_count() > 1 or has_children():
            raise UnsafeError(f"call {call} has left a thread or process running")
        for path in open_for_writing():
            if any(f"{path}/".startswith(os.path.realpath(f"{self.root}/{it}") + "/") for it in self.paths):
                raise UnsafeError(f"{path} is still open")
        for path, version in new.items():
            link(f"{self.root}/{path}", f"{self.directory}/{path}", version)
        entries = [(path, version, checksum(f"{self.root}/{path}") if version else 0) for path, version in new.items()]
        with open(self.manifest, "ab") as file:
            journal.append(file.fileno(), call, journal.RETURNED, marshal.dumps(entries))

    def scan(self) -> dict[str, Version]:
        if self.scanned > ENTRIES + ENTRIES_PER_SECOND * (time.monotonic() - self.began):
            raise UnsafeError("there are too many for such short calls; lower chunksize")
        found: dict[str, Version] = {}
        for path in (queue := [it for it in self.paths if os.path.lexists(f"{self.root}/{it}")]):
            if stat.S_ISREG((status := os.lstat(f"{self.root}/{path}")).st_mode):
                found[path] = status.st_ino, status.st_mode, status.st_size, status.st_mtime_ns
            elif stat.S_ISDIR(status.st_mode):
                found[path] = None
                queue += (f"{path}/{name}" for name in os.listdir(f"{self.root}/{path}"))
            else:
                raise UnsafeError(f"{path} is not a regular file")
        self.scanned += len(found)
        return found


def link(source: str, target: str, version: Version) -> None:
    os.makedirs(os.path.dirname(target) if version else target, exist_ok=True)
    if version:
        os.link(source, target)


def checksum(path: str) -> int:
    with open(path, "rb") as file:
        value = 0
        while block := file.read(1 << 16):
            value = zlib.crc32(block, value)
        return file.tell() << 32 | value


def open_for_writing() -> list[str]:
    return [os.readlink(it) for it in os.scandir("/proc/self/fd") if it.stat(follow_symlinks=False).st_mode & stat.S_IWUSR]


def has_children() -> bool:
    try:
        os.waitid(os.P_ALL, 0, os.WEXITED | os.WNOHANG | os.WNOWAIT)
    except ChildProcessError:
        return False
    return True
