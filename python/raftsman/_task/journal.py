"""A task's outcomes: an append-only file, in which the last record of each call counts.

It is in both the task's checkpoint and its result, so each attempt appends to the file of the one before.
"""

import os
from struct import Struct

DIRECTORY = ".raftsman-results"
FILE = DIRECTORY + "/journal"
# This variable has the paths of `collect=`, if any, as a JSON list.
COLLECTS = "RAFTSMAN_COLLECTS"

# The kinds of records.
STARTED = 0
RETURNED = 1  # With the pickled result.
RAISED = 2  # With the marshalled summary, traceback and pickled exception.
CRASHED = 3  # With a text that says how its process ended.
INTERRUPTED = 4  # Its container was killed once.
KILLED = 5  # Twice.

# Call, kind, and length of the data that follows.
HEADER = Struct("<QBQ")


def append(descriptor: int, call: int, kind: int, data: bytes = b"") -> None:
    header = HEADER.pack(call, kind, len(data))
    written = 0
    while written < HEADER.size + len(data):
        written += os.writev(descriptor, [header[written:], memoryview(data)[max(0, written - HEADER.size) :]])


def scan(path: str) -> tuple[dict[int, tuple[int, int, int]], int]:
    """Returns each call's kind, data offset and data length, and where the last whole record ends."""
    records, end, size = {}, 0, os.path.getsize(path)
    with open(path, "rb") as file:
        while (offset := end + HEADER.size) <= size:
            call, kind, length = HEADER.unpack(file.read(HEADER.size))
            if offset + length > size:
                break
            records[call] = (kind, offset, length)
            end = file.seek(offset + length)
    return records, end


def read(path: str) -> dict[int, tuple[int, bytes]]:
    """Returns each call's kind and data."""
    with open(path, "rb") as file:
        data = file.read()
    return {call: (kind, data[at : at + length]) for call, (kind, at, length) in scan(path)[0].items()}
