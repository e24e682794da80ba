"""One attempt of a task. It runs the calls that have no result, and fails if any of them does.

A call that dies must not take the other calls of its task along:

    its process dies      the supervisor records that, and forks another
    its container dies    the cluster continues the task, without using a retry; see `begin_pass`
"""

import gc
import os
import sys

from . import flags, journal, shutdown
from .calls import CURRENT_CALL, Calls, Runner
from .progress import Progress
from .session import Session

TYPE_CHECKING = False
if TYPE_CHECKING:
    import signal
else:
    import _signal as signal

# Each of these tells the task to stop. SIGCONT is left out, because it also follows a pause.
FORWARDED = (
    signal.SIGTERM,
    signal.SIGINT,
    signal.SIGHUP,
    signal.SIGQUIT,
    signal.SIGUSR1,
    signal.SIGUSR2,
    signal.SIGALRM,
    signal.SIGXCPU,
    signal.SIGURG,
)
# These leave no traceback for `job why` to show.
DEATHS = {journal.CRASHED: "ended its process", journal.KILLED: "was killed twice, probably because it ran out of memory"}
# The cluster reports this exit code as OOMKilled, if that is what killed the earlier Pods.
EXIT_AFTER_KILL = 247


def main(directory: str, namespace: dict[str, object]) -> None:
    calls_directory = f"{os.path.dirname(directory)}/calls"
    session = Session(directory, namespace, [calls_directory])
    calls = Calls(calls_directory, session)
    if namespace["__name__"] != "__main__":
        # multiprocessing has spawned this process, and expects the caller's definitions in the main module.
        session.adopt_spawned()
        calls.load(int(os.environ.get(CURRENT_CALL, 0)))
        return
    session.make_results_portable()
    first = int(os.environ["JOB_COMPLETION_INDEX"]) * calls.chunksize
    own = range(first, min(first + calls.chunksize, calls.count))
    root = os.path.dirname(os.path.dirname(directory))
    task = Task(root, own)
    if calls.chunksize > 1:
        task.begin_pass()
    is_restored = False
    if journal.COLLECTS in os.environ and len(own) > 1:
        from .snapshot import Snapshot
        from .unfinished import Unfinished

        calls.snapshot = Snapshot(root)
        calls.unfinished = Unfinished(calls.snapshot, task.progress)
        returned = {call for call, (kind, _, _) in task.records.items() if kind == journal.RETURNED}
        # If all calls had returned, the task has failed because of its files or exit handlers.
        if is_restored := calls.snapshot.restore(returned if len(returned) < len(own) else set()):
            task.stale = 0
        elif returned:
            print("raftsman: repeating the calls that had returned, because their files were not kept", file=sys.stderr)
    code = task.supervise(calls)
    if code == 0 and calls.snapshot and calls.unfinished:
        if is_restored and not calls.snapshot.exists():
            # The restored files may be wrong by now. This continues the task in a new Pod, without them.
            code = 128 + signal.SIGKILL
        calls.snapshot.remove()
        calls.unfinished.remove()
    if code != 128 + signal.SIGKILL:
        task.end_pass()
    os._exit(code)


def describe(code: int) -> str:
    if code >= 0:
        return f"exited with code {code}"
    from signal import Signals

    return f"was killed by {next((it.name for it in Signals if it == -code), -code)}"


class Task:
    """A pass gives each call without a result one try. It began at the journal's offset `since`."""

    def __init__(self, root: str, calls: range) -> None:
        self.root = root
        self.path = os.path.join(root, journal.FILE)
        self.calls = calls
        # Without its directory, the node agent would count a new journal as progress.
        self.progress = Progress(os.path.dirname(self.path), calls)
        self.output = os.open(self.path, os.O_WRONLY | os.O_CREAT | os.O_APPEND, 0o666)
        self.since = self.refresh()
        self.progress.journal_size = self.since
        # Results up to this offset have lost their files, so their calls run again.
        self.stale = self.since if journal.COLLECTS in os.environ else 0
        self.child, self.is_stopping = 0, False
        self.shared = flags.create()
        self.marker = f"{self.progress.directory}/pass"
        # The last attempt may have ended between a call's record and the removal of its directory.
        for call in self.progress.saved_calls():
            if call in self.records and self.records[call][0] == journal.RETURNED:
                self.progress.remove(call)

    def refresh(self) -> int:
        self.records, end = journal.scan(self.path)
        if end < os.path.getsize(self.path):
            os.ftruncate(self.output, end)
        return end

    def remaining(self) -> list[int]:
        """The calls that have waited longest come first, so one that always times out cannot starve the others."""
        due = []
        for call in self.calls:
            kind, offset, _ = self.records.get(call, (None, 0, 0))
            if kind == journal.INTERRUPTED:
                due.append((-1, call))
            elif offset <= (self.stale if kind == journal.RETURNED else self.since):
                due.append((offset, call))
        return [call for _, call in sorted(due)]

    def unfinished(self) -> int | None:
        """The call that this pass has started but not ended."""
        started = (call for call, (kind, at, _) in self.records.items() if kind == journal.STARTED and at > self.since)
        return next(started, None)

    def begin_pass(self) -> None:
        """Only SIGKILL leaves the marker behind. The host name tells a continuation from a `job retry`.

        The first kill may be an eviction, or due to the memory of earlier calls, so only a second one fails the call.
        A kill after which the task has got more memory does not count.
        """
        host, suspect, fields = os.uname().nodename, None, []
        if os.path.exists(self.marker):
            with open(self.marker) as file:
                fields = file.read().split()
        memory = os.environ.get("JOB_MEMORY_MIB", "-")
        if fields[2:3] == [host]:
            self.since = int(fields[0])
            if (suspect := self.unfinished()) is not None:
                if str(suspect) == fields[1] and fields[3:] == [memory]:
                    self.progress.mark()
                    journal.append(self.output, suspect, journal.KILLED)
                else:
                    journal.append(self.output, suspect, journal.INTERRUPTED)
                self.refresh()
        with open(self.marker, "w") as file:
            file.write(f"{self.since} {suspect} {host} {memory}")

    def end_pass(self) -> None:
        was_stopping, self.is_stopping = self.is_stopping, True
        if not was_stopping and os.path.exists(self.marker):
            os.unlink(self.marker)

    def forward(self, number: int, _frame: object) -> None:
        self.shared[flags.STOP_SIGNAL] = number
        self.end_pass()
        if self.shared[flags.RECORDING]:
            return
        try:
            os.kill(self.child, number)
        except ProcessLookupError:
            pass

    def supervise(self, calls: Calls) -> int:
        """Returns the task's exit code, which shows a crash to `job why`."""
        failure = 1
        while remaining := self.remaining():
            code = self.run_in_child(calls, remaining)
            self.refresh()
            if code < 0:
                failure = 128 - code
            elif self.is_stopping:
                failure = 128 + self.shared[flags.STOP_SIGNAL]
            # The rest of the container may be killed a moment later, and the next call would get the blame.
            if code == -signal.SIGKILL:
                return failure
            self.check_files(calls)
            if self.is_stopping or (call := self.unfinished()) is None:
                break
            self.progress.mark()
            journal.append(self.output, call, journal.CRASHED, describe(code).encode())
            self.refresh()
        for call, (kind, _, _) in self.records.items():
            if kind in DEATHS:
                print(f"raftsman: call {call} {DEATHS[kind]}", file=sys.stderr, flush=True)
            if kind == journal.KILLED and not self.is_stopping:
                failure = EXIT_AFTER_KILL
        returned = sum(kind == journal.RETURNED and at > self.stale for kind, at, _ in self.records.values())
        return 0 if returned == len(self.calls) else failure

    def check_files(self, calls: Calls) -> None:
        """Follows the exit of a child."""
        if not calls.snapshot or not calls.unfinished:
            return
        calls.snapshot.catch_up()
        if (call := self.unfinished()) is not None:
            calls.unfinished.keep(call)
        # No call can have used the files of one that was stopped.
        if call is None or not self.is_stopping:
            calls.snapshot.update(None)

    def run_in_child(self, calls: Calls, remaining: list[int]) -> int:
        # The child's collections would otherwise touch, and so copy, every page.
        gc.freeze()
        self.shared[flags.RECORDING] = False
        self.shared[flags.EXITING] = False
        mask = signal.pthread_sigmask(signal.SIG_BLOCK, (*FORWARDED, signal.SIGCHLD))
        self.child = os.fork()
        for number in FORWARDED:
            signal.signal(number, self.forward if self.child else signal.SIG_DFL)
        if not self.child:
            signal.pthread_sigmask(signal.SIG_SETMASK, mask)
            child_exit = shutdown.ChildExit(self.shared)
            try:
                Runner(calls, self.output, self.progress, self.shared).run(remaining)
            finally:
                child_exit.begin()
            # A normal exit, which flushes the function's files and runs its exit handlers.
            sys.exit(0)
        signal.pthread_sigmask(signal.SIG_SETMASK, {*mask, signal.SIGCHLD})
        code = shutdown.wait(self.child, self.shared, self.root)
        signal.pthread_sigmask(signal.SIG_SETMASK, mask)
        return code
