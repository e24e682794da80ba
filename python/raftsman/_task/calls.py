"""Reads and runs calls.

The file has the pickled function, the pickled arguments of each call, a table of their offsets, the marshalled
settings, and the offset of those.
"""

import marshal
import os
import sys
from struct import Struct

from . import flags, journal, pickling

TYPE_CHECKING = False
if TYPE_CHECKING:
    import mmap
    from typing import Any

    from .progress import Progress
    from .session import Session
    from .snapshot import Snapshot

OFFSET = Struct("<Q")
# Tells the processes that multiprocessing spawns whose arguments to load.
CURRENT_CALL = "RAFTSMAN_CALL"


class Calls:
    def __init__(self, directory: str, session: "Session") -> None:
        path = f"{directory}/raftsman-task.calls"
        self.file, self.session = open(path, "rb"), session
        self.file.seek(self.offset_at(os.path.getsize(path) - OFFSET.size))
        self.count, self.chunksize, self.table = marshal.loads(self.file.read())
        self.snapshot: Snapshot | None = None

    def offset_at(self, position: int) -> int:
        return int(OFFSET.unpack(os.pread(self.file.fileno(), OFFSET.size, position))[0])

    def load(self, call: int) -> "Any":
        start, end = (self.offset_at(self.table + index * OFFSET.size) for index in (call, call + 1))
        return self.session.load(os.pread(self.file.fileno(), end - start, start))


class Runner:
    """Runs calls in the supervisor's child, and appends their outcomes to the journal.

    A call that was told to stop has no outcome, because it may have returned or raised only for that reason.
    """

    def __init__(self, calls: Calls, output: int, progress: "Progress", shared: "mmap.mmap") -> None:
        self.calls = calls
        self.output = output
        self.progress = progress
        self.shared = shared
        self.process = os.getpid()

    def run(self, remaining: list[int]) -> None:
        # A crashed sibling has moved the position of the inherited file.
        self.calls.file = open(self.calls.file.name, "rb")
        self.progress.select(remaining[0])
        try:
            self.calls.session.prepare()
            function = self.calls.session.load(self.calls.session.function)
        except BaseException as error:
            data = pickling.report(error)
            if self.begin_recording():
                self.progress.mark()
                for call in remaining:
                    journal.append(self.output, call, journal.RAISED, data)
            self.shared[flags.RECORDING] = False
            return
        for call in remaining:
            if self.shared[flags.STOP_SIGNAL]:
                return
            self.run_one(function, call)
            self.shared[flags.RECORDING] = False

    def run_one(self, function: "Any", call: int) -> None:
        self.start(call)
        try:
            args, kwargs = self.calls.load(call)
            # A handler that an import or an earlier call installed may have taken the signal.
            if self.shared[flags.STOP_SIGNAL]:
                return
            result = function(*args, **kwargs)
        except BaseException as error:
            if os.getpid() != self.process:
                raise
            if self.begin_recording():
                self.record(call, journal.RAISED, pickling.report(error))
            else:
                pickling.log(error)
            return
        if os.getpid() != self.process:
            # The function has forked, and only the parent may go on.
            sys.exit(0)
        if not self.begin_recording():
            print(f"raftsman: call {call} returned after it was told to stop, so it has no result", file=sys.stderr)
            return
        try:
            data = pickling.dumps(result)
        except BaseException as error:
            self.record(call, journal.RAISED, pickling.report(error, "the result cannot be pickled: "))
        else:
            self.record(call, journal.RETURNED, data)

    def start(self, call: int) -> None:
        note = b""
        # Only a task with several calls and `collect=` has a snapshot.
        if self.calls.snapshot and self.progress.has_saved(call):
            note = journal.WITHOUT_FILES
            print(f"raftsman: {journal.missing_files_warning(f'call {call}')}", file=sys.stderr)
        journal.append(self.output, call, journal.STARTED, note)
        os.putenv(CURRENT_CALL, str(call))
        self.progress.select(call)

    def begin_recording(self) -> bool:
        """Returns whether the outcome counts. The supervisor uses the two flags in the opposite order."""
        self.shared[flags.RECORDING] = True
        return not self.shared[flags.STOP_SIGNAL]

    def record(self, call: int, kind: int, data: bytes) -> None:
        if self.calls.snapshot:
            self.calls.snapshot.update(call if kind == journal.RETURNED else None)
        self.progress.mark()
        journal.append(self.output, call, kind, data)
        if kind == journal.RETURNED:
            self.progress.remove(call)
