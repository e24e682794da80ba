"""Maps the directories from which this process imports to their places under /work."""

import os
import sys
from collections.abc import Iterable, Iterator
from pathlib import Path
from types import ModuleType

WORK = Path("/work")


def local_entries() -> Iterator[str]:
    """`sys.path`, and the parents of loaded packages, which an editable install may find without it."""
    yield from map(str, sys.path)
    for name, module in sys.modules.copy().items():
        # Reading an attribute of a lazy module would load it.
        if "." not in name and type(module) is ModuleType and isinstance(paths := vars(module).get("__path__"), list):
            yield from map(os.path.dirname, paths)


def remote_entries(entries: Iterable[str], uploads: Iterable[str], cwd: Path) -> list[str]:
    places = [place(upload, cwd) for upload in uploads]
    found = []
    for entry in ((cwd / entry).resolve() for entry in dict.fromkeys(entries)):
        for source, destination in places:
            if entry.is_relative_to(source):
                found.append(destination / entry.relative_to(source))
            elif source.is_relative_to(entry):
                below = source.relative_to(entry).parts
                if destination.parts[len(WORK.parts) :][-len(below) :] == below:
                    found.append(destination.parents[len(below) - 1])
    return list(dict.fromkeys(map(str, [*found, WORK])))


def is_provided(path: Path, uploads: Iterable[str], cwd: Path) -> bool:
    """Whether an upload has a file at this path, which may be relative to /work."""
    remote = WORK / path
    for source, destination in (place(upload, cwd) for upload in uploads):
        if remote.is_relative_to(destination) and (source / remote.relative_to(destination)).exists():
            return True
    return False


def place(upload: str, cwd: Path) -> tuple[Path, Path]:
    """The source and destination of `PATH[:DEST]`, by the rules of `--upload`."""
    path, destination = upload.rsplit(":", 1) if ":" in upload and not (cwd / upload).exists() else (upload, "")
    typed, source = cwd / path, (cwd / path).resolve()
    name = source.name if typed.name == ".." else typed.name
    if destination:
        is_into = source.is_file() and (destination.endswith("/") or WORK / destination == WORK)
        return source, WORK / destination / (name if is_into else "")
    below = (it.relative_to(cwd) for it in (typed, source) if it.is_relative_to(cwd) and ".." not in it.parts)
    return source, WORK / next(below, name)
