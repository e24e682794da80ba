"""The uploaded modules that this process has imported. Tasks get them from disk, so an edit can mix two versions."""

import contextlib
import hashlib
import os
import sys
import time
from collections.abc import Iterable
from pathlib import Path
from types import ModuleType

from ._import_path import place


class Sources:
    def __init__(self, uploads: Iterable[str], cwd: Path) -> None:
        self._roots = tuple(f"{place(upload, cwd)[0]}/" for upload in uploads)
        self._since = time.time()
        self._reported: set[str] = set()

    def digests(self) -> dict[str, str]:
        """By the module's name."""
        found = {}
        for name, path in self._files().items():
            with contextlib.suppress(OSError):
                found[name] = hashlib.sha256(Path(path).read_bytes()).hexdigest()
        return found

    def newly_edited(self) -> list[str]:
        """The files that have changed since this was created, each once."""
        edited = []
        for path in set(self._files().values()) - self._reported:
            with contextlib.suppress(OSError):
                if self._since < os.stat(path).st_mtime <= time.time():
                    edited.append(path)
        self._reported.update(edited)
        return sorted(edited)

    def _files(self) -> dict[str, str]:
        found = {}
        for name, module in sys.modules.copy().items() if self._roots else ():
            # Reading an attribute of a lazy module would load it.
            path = vars(module).get("__file__") if type(module) is ModuleType else None
            is_script = module is sys.modules.get("__main__")
            if isinstance(path, str) and not is_script and "/site-packages/" not in path:
                if f"{os.path.abspath(path)}/".startswith(self._roots):
                    found[name] = path
        return found
