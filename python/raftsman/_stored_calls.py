"""Reads and compares the arguments of Jobs, from copies of their directories of calls.

In the file of version 0.4.0, the pickled function precedes the calls, and the last two settings differ.
"""

import hashlib
import marshal
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import cast

from ._fingerprint import fingerprint
from ._task.calls import CALLS_FILE, OFFSET
from ._task.script import Name
from ._task.session import CODE_FILE
from ._unpickling import StoredCalls

Call = tuple[tuple[object, ...], Mapping[str, object]]


class CallsFile:
    def __init__(self, directory: Path) -> None:
        self.path = directory / CALLS_FILE
        self.script = StoredCalls(str(directory))
        with open(self.path, "rb") as file:
            file.seek(-OFFSET.size, 2)
            file.seek(OFFSET.unpack(file.read())[0])
            self.count, _, self.table, is_chunksize_chosen, definitions = marshal.loads(file.read())
        self.definitions: dict[Name, bytes] = definitions if isinstance(is_chunksize_chosen, bool) else {}

    def __iter__(self) -> Iterator[bytes]:
        """The packed arguments of each call."""
        with open(self.path, "rb") as file:
            file.seek(self.table)
            starts = [start for (start,) in OFFSET.iter_unpack(file.read(self.count * OFFSET.size))]
            for start, end in zip(starts, [*starts[1:], self.table]):
                file.seek(start)
                yield file.read(end - start)


def read_calls(directory: Path) -> list[Call]:
    """The arguments of each call, with the caller's classes. Calls share the memory of equal large arguments."""
    file = CallsFile(directory)
    return [cast(Call, file.script.load(data)) for data in file]


def calls_digest(directory: Path) -> str:
    """Equal digests mean equal arguments, whatever the chunksize. If they differ, `same_calls` decides."""
    digest = hashlib.sha256()
    for data in CallsFile(directory):
        digest.update(OFFSET.pack(len(data)) + data)
    return digest.hexdigest()


def same_calls(one: Path, other: Path, code: Path | None = None) -> bool:
    """Whether two directories are known to have the same arguments.

    Arguments bring the script's classes and functions that they refer to, so a change to those is a difference too.
    It is none if `code`, from `write_code`, has the definition, because tasks prefer that one.
    """
    first = CallsFile(one)
    second = CallsFile(other)
    replaced = set(marshal.loads((code / CODE_FILE).read_bytes())["definitions"]) if code else set()
    changed = {name for name, _ in first.definitions.items() ^ second.definitions.items()}
    # An edited definition explains why one side needs others that the other side does not.
    edited = changed & first.definitions.keys() & second.definitions.keys()
    if first.count != second.count or (edited or changed) - replaced:
        return False
    try:
        return all(
            data == other_data or fingerprint(first.script.load(data)) == fingerprint(second.script.load(other_data))
            for data, other_data in zip(first, second)
        )
    except Exception:
        # This process cannot load them, so it cannot know.
        return False
