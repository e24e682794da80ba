"""Keeps the collected files of a call that has saved to `checkpoint_dir()` and not returned, in a task with several calls.

A call that resumes would not write those files again. So it resumes only together with them, and otherwise starts over.

    unfinished/CALL/files/    hard links to the files that it has created
    unfinished/CALL/manifest  their checksums. It is written after the call has ended, and removed before it runs again

So a kill, or a copy of the running task, leaves no manifest.
"""

import marshal
import os
import shutil

from . import journal
from .calls import announce
from .progress import Progress
from .snapshot import Snapshot, UnsafeError, checksum, link


class Unfinished:
    def __init__(self, snapshot: Snapshot, progress: Progress) -> None:
        self.snapshot = snapshot
        self.progress = progress
        self.root = snapshot.root
        self.directory = f"{snapshot.root}/{journal.DIRECTORY}/unfinished"

    def keep(self, call: int) -> None:
        """For a call that has ended without returning, before the snapshot has seen its files."""
        if not self.snapshot.exists() or not self.progress.has_saved(call):
            return
        directory = f"{self.directory}/{call}"
        try:
            shutil.rmtree(directory, ignore_errors=True)
            os.makedirs(directory)
            entries = []
            for path, version in self.snapshot.created(self.snapshot.scan()).items():
                link(f"{self.root}/{path}", f"{directory}/files/{path}", version)
                entries.append((path, version, checksum(f"{self.root}/{path}") if version else 0))
            with open(f"{directory}/draft", "wb") as file:
                file.write(marshal.dumps(entries))
            os.rename(f"{directory}/draft", f"{directory}/manifest")
        except (OSError, UnsafeError) as error:
            announce(f"the collected files of call {call} cannot be kept: {error}")

    def resume(self, call: int) -> None:
        """Gives a call that is about to run its files, or else empties its `checkpoint_dir()`."""
        if not self.progress.has_saved(call):
            return
        directory = f"{self.directory}/{call}"
        if not self.restore(directory):
            announce(f"repeating call {call} with an empty checkpoint_dir(), because its collected files were not kept")
            self.progress.remove(call)
        shutil.rmtree(directory, ignore_errors=True)

    def restore(self, directory: str) -> bool:
        """Restores all files or none."""
        restored = []
        try:
            with open(f"{directory}/manifest", "rb") as file:
                entries = marshal.loads(file.read())
            os.unlink(f"{directory}/manifest")
            # A later call may have written through a link.
            if any(version and checksum(f"{directory}/files/{path}") != expected for path, version, expected in entries):
                return False
            for path, version, _ in entries:
                # This fails if another call has created the same file.
                link(f"{directory}/files/{path}", f"{self.root}/{path}", version)
                if version:
                    restored.append(path)
        except (OSError, EOFError, ValueError):
            for path in restored:
                os.unlink(f"{self.root}/{path}")
            return False
        return True

    def remove(self) -> None:
        shutil.rmtree(self.directory, ignore_errors=True)
