"""Reads and runs calls.

The file has the pickled function, the pickled arguments of each call, a table of their offsets, the marshalled
settings, and the offset of those.
"""

import marshal
import os
import sys
from struct import Struct

from . import journal, pickling

TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import Any

    from .snapshot import Snapshot

OFFSET = Struct("<Q")
# Tells the processes that multiprocessing spawns whose arguments to load.
CURRENT_CALL = "RAFTSMAN_CALL"
MISSING_MODULE = "; add it to the executor's upload= if it is your code, or else to requirements= or the image"


class Calls:
    def __init__(self, path: str, main: dict[str, object]) -> None:
        self.file, self.main = open(path, "rb"), main
        self.file.seek(self.offset_at(os.path.getsize(path) - OFFSET.size))
        self.count, self.chunksize, self.table, self.import_path, self.helpers = marshal.loads(self.file.read())
        self.snapshot: Snapshot | None = None

    def offset_at(self, position: int) -> int:
        return int(OFFSET.unpack(os.pread(self.file.fileno(), OFFSET.size, position))[0])

    def load(self, call: int | None = None) -> "Any":
        """The arguments of a call, or else the function."""
        self.file.seek(0 if call is None else self.offset_at(self.table + call * OFFSET.size))
        try:
            return pickling.Unpickler(self.file, self.helpers, self.main).load()
        except ModuleNotFoundError as error:
            raise ModuleNotFoundError(f"{error} on the node{MISSING_MODULE}", name=error.name) from error

    def run(self, calls: list[int], output: int) -> None:
        """Appends each call's outcome to the journal."""
        # A crashed sibling has moved the position of the inherited file.
        self.file = open(self.file.name, "rb")
        try:
            function = self.load()
        except BaseException as error:
            data = pickling.report(error)
            for call in calls:
                journal.append(output, call, journal.RAISED, data)
            return
        for call in calls:
            self.run_one(function, call, output)

    def run_one(self, function: "Any", call: int, output: int) -> None:
        journal.append(output, call, journal.STARTED)
        os.putenv(CURRENT_CALL, str(call))
        process, problem = os.getpid(), ""
        try:
            args, kwargs = self.load(call)
            result = function(*args, **kwargs)
            problem = "the result cannot be pickled: "
            kind, data = journal.RETURNED, pickling.dumps(result)
        except BaseException as error:
            if os.getpid() != process:
                raise
            kind, data = journal.RAISED, pickling.report(error, problem)
        if os.getpid() != process:
            # The function has forked, and only the parent may go on.
            sys.exit(0)
        if self.snapshot:
            self.snapshot.update(call if kind == journal.RETURNED else None)
        journal.append(output, call, kind, data)
