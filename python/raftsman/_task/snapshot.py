"""Passes the files of `collect=` on to a task's next attempt, as hard links in its checkpoint.

While the snapshot's directory exists, it has the files of every call that the journal shows as returned. It leaves out
what failed calls have created, which could get in the way of their retry.
"""

import contextlib
import json
import os
import shutil
import stat
import sys
import time

from . import journal

# Scanning after each call takes quadratic time, so a process gets this many entries, and more as its calls take time.
ENTRIES, ENTRIES_PER_SECOND = 1_000_000, 20_000

# Each path's inode, size and modification time, or None for a directory. Parents come first.
Listing = dict[str, tuple[int, int, int] | None]


class Snapshot:
    def __init__(self, root: str) -> None:
        self.root, self.directory = root, f"{root}/{journal.DIRECTORY}/files"
        self.paths = [os.path.relpath(os.path.join(root, it), root) for it in json.loads(os.environ[journal.COLLECTS])]
        self.seen: Listing = {}
        self.scanned, self.began = 0, time.monotonic()

    def exists(self) -> bool:
        return os.path.isdir(self.directory)

    def restore(self) -> None:
        os.makedirs(self.directory, exist_ok=True)
        for path, version in self.scan(self.directory).items():
            self.link(self.directory, self.root, path, version is None)

    def update(self, keep: bool) -> None:
        """Keeps or ignores the changes since the last update."""
        if not self.exists():
            return
        if self.scanned > ENTRIES + ENTRIES_PER_SECOND * (time.monotonic() - self.began):
            return self.discard("there are too many for such short calls; lower chunksize")
        try:
            before, self.seen = self.seen, self.scan(self.root)
            if not keep:
                return
            for path, version in self.seen.items():
                if before.get(path, ()) != version:
                    self.link(self.root, self.directory, path, version is None)
            for path in sorted(before.keys() - self.seen.keys(), reverse=True):
                with contextlib.suppress(FileNotFoundError):
                    (os.unlink if before[path] else os.rmdir)(f"{self.directory}/{path}")
        except OSError as error:
            self.discard(str(error))

    def finish(self) -> None:
        """All calls have returned. The Pod will fail for a missing path, which only repeating them can create."""
        for path in self.paths:
            if self.exists() and not os.path.exists(f"{self.root}/{path}"):
                self.discard(f"{path} is missing")
        if self.exists() and "." in self.paths:
            # The result would have each file twice.
            self.remove()

    def discard(self, why: str) -> None:
        print(f"raftsman: a retry would repeat all calls of this task, to write their files: {why}", file=sys.stderr)
        self.remove()

    def remove(self) -> None:
        os.rename(self.directory, trash := f"{self.directory}-{time.time_ns()}")
        shutil.rmtree(trash, ignore_errors=True)

    def scan(self, root: str) -> Listing:
        found: Listing = {}
        for path in (queue := list(self.paths)):
            with contextlib.suppress(FileNotFoundError):
                if stat.S_ISLNK((status := os.lstat(f"{root}/{path}")).st_mode):
                    status = os.lstat(self.resolve(root, path))
                if not stat.S_ISDIR(status.st_mode):
                    found[path] = status.st_ino, status.st_size, status.st_mtime_ns
                elif path != f"./{journal.DIRECTORY}":
                    found[path] = None
                    queue += (f"{path}/{name}" for name in os.listdir(f"{root}/{path}"))
        self.scanned += len(found)
        return found

    def resolve(self, root: str, path: str) -> str:
        """Follows the symlinks whose targets `--collect` stores."""
        real = os.path.realpath(f"{root}/{path}")
        return real if path in self.paths or (real.startswith(f"{root}/") and os.path.isfile(real)) else f"{root}/{path}"

    def link(self, source: str, target: str, path: str, is_directory: bool) -> None:
        new, temporary = f"{target}/{path}", f"{self.directory}-{time.time_ns()}"
        os.makedirs(new if is_directory else os.path.dirname(new), exist_ok=True)
        if not is_directory:
            os.link(self.resolve(source, path), temporary, follow_symlinks=False)
            os.replace(temporary, new)
            # Renaming a link onto the same inode leaves it behind.
            with contextlib.suppress(FileNotFoundError):
                os.unlink(temporary)
