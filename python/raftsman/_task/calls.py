"""Reads and runs calls.

The file has the packed arguments of each call, a table of their offsets and its own, the marshalled settings, and the
offset of those. The settings are the number of calls, the chunksize, the offset of the table, whether the caller chose
the chunksize, and the fingerprints of the script's definitions that the arguments need.
"""

import marshal
import os
import sys
import time
from struct import Struct

from . import flags, journal, pickling
from .blobs import PREFIX

TYPE_CHECKING = False
if TYPE_CHECKING:
    import mmap
    from typing import Any

    from .progress import Progress
    from .session import Session
    from .snapshot import Snapshot
    from .unfinished import Unfinished

CALLS_FILE = f"{PREFIX}calls"
OFFSET = Struct("<Q")
# Tells the processes that multiprocessing spawns whose arguments to load.
CURRENT_CALL = "RAFTSMAN_CALL"
# A task that has spent this long on loading the function again says how to avoid that.
SLOW_RELOAD_SECONDS = 10.0


def announce(message: str) -> None:
    """A call may have closed `sys.stderr`, which must not lose its outcome."""
    try:
        print(f"raftsman: {message}", file=sys.stderr, flush=True)
    except (OSError, ValueError):
        pass


class Calls:
    def __init__(self, directory: str, session: "Session") -> None:
        path = f"{directory}/{CALLS_FILE}"
        self.file, self.session = open(path, "rb"), session
        self.file.seek(self.offset_at(os.path.getsize(path) - OFFSET.size))
        self.count, self.chunksize, self.table, self.is_chunksize_chosen, _ = marshal.loads(self.file.read())
        # Only a task with several calls and `collect=` has these.
        self.snapshot: Snapshot | None = None
        self.unfinished: Unfinished | None = None

    def offset_at(self, position: int) -> int:
        return int(OFFSET.unpack(os.pread(self.file.fileno(), OFFSET.size, position))[0])

    def load(self, call: int) -> "Any":
        start, end = (self.offset_at(self.table + index * OFFSET.size) for index in (call, call + 1))
        # After a resume, the function's definitions are newer than those that came with the arguments.
        return self.session.load(os.pread(self.file.fileno(), end - start, start), replace=False)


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
        self.function: Any = None
        self.has_called = False
        self.reload_seconds = 0.0

    def run(self, remaining: list[int]) -> None:
        self.progress.select(remaining[0])
        try:
            self.calls.session.prepare()
            self.function = self.calls.session.load(self.calls.session.function)
        except BaseException as error:
            if os.getpid() != self.process:
                raise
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
            self.run_one(call)
            self.shared[flags.RECORDING] = False

    def run_one(self, call: int) -> None:
        self.start(call)
        try:
            if self.has_called and not self.calls.is_chunksize_chosen:
                self.reload()
            self.has_called = True
            args, kwargs = self.calls.load(call)
            # A handler that an import or an earlier call installed may have taken the signal.
            if self.shared[flags.STOP_SIGNAL]:
                return
            result = self.function(*args, **kwargs)
        except BaseException as error:
            if os.getpid() != self.process:
                raise
            if self.begin_recording():
                if self.calls.chunksize > 1:
                    announce(f"call {call} raised an exception")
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

    def reload(self) -> None:
        """Gives the next call what it would get in a task of its own."""
        session = self.calls.session
        began = time.monotonic()
        self.function = None
        session.script.reset()
        self.function = session.load(session.function)
        was_slow = self.reload_seconds > SLOW_RELOAD_SECONDS
        self.reload_seconds += time.monotonic() - began
        if self.reload_seconds > SLOW_RELOAD_SECONDS and not was_slow:
            announce(
                f"giving each call its own copy of the function's data has taken {self.reload_seconds:.0f} seconds; "
                "with chunksize= or initializer=, the calls of a task share one"
            )

    def start(self, call: int) -> None:
        if self.calls.unfinished:
            self.calls.unfinished.resume(call)
        journal.append(self.output, call, journal.STARTED)
        os.putenv(CURRENT_CALL, str(call))
        self.calls.session.call = call
        self.progress.select(call)

    def begin_recording(self) -> bool:
        """Returns whether the outcome counts. The supervisor uses the two flags in the opposite order."""
        self.shared[flags.RECORDING] = True
        return not self.shared[flags.STOP_SIGNAL]

    def record(self, call: int, kind: int, data: bytes) -> None:
        if self.calls.unfinished and kind != journal.RETURNED:
            self.calls.unfinished.keep(call)
        if self.calls.snapshot:
            self.calls.snapshot.update(call if kind == journal.RETURNED else None)
        self.progress.mark()
        journal.append(self.output, call, kind, data)
        if kind == journal.RETURNED:
            self.progress.remove(call)
