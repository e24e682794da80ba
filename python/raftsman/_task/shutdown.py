"""Ends a child whose calls have ended, even if it has left a thread, a process or an exit handler that hangs.

The child exits normally. If that takes too long, the supervisor sends a signal whose handler raises an exception, so
the interpreter abandons what it waits for and goes on to its next step. The last resort is SIGKILL.
"""

import io
import os
import sys
import time

from . import flags, journal

TYPE_CHECKING = False
if TYPE_CHECKING:
    import mmap
    import signal
else:
    import _signal as signal

# The time until the first interrupt, and between the later ones. Each change of a watched file restarts it.
GRACE_SECONDS = 15.0
STEP_SECONDS = 5.0
# Changes extend the wait up to this total.
LIMIT_SECONDS = 600.0
POLL_SECONDS = 1.0
INTERRUPTS = 4
# `--signal` cannot choose a real-time signal, so this is never confused with a forwarded one.
INTERRUPT = signal.SIGRTMIN + 1


class ExitTimeout(BaseException):
    """Its traceback in the log shows what the process was waiting for."""


def log(message: str) -> None:
    os.write(2, f"raftsman: {message}\n".encode(errors="replace"))


class ChildExit:
    """The child's side."""

    def __init__(self, shared: "mmap.mmap") -> None:
        import atexit

        self.shared = shared
        self.process = os.getpid()
        self.was_interrupted = False
        # The first handler to be registered runs last.
        atexit.register(self.flush_files)

    def begin(self) -> None:
        # A process that the function has forked also gets here.
        if os.getpid() == self.process:
            signal.signal(INTERRUPT, self.interrupt)
            self.shared[flags.EXITING] = True

    def interrupt(self, _number: int, _frame: object) -> None:
        if not self.was_interrupted and (threading := sys.modules.get("threading")):
            others = [thread for thread in threading.enumerate() if thread is not threading.main_thread()]
            if names := [thread.name for thread in others if not thread.daemon]:
                log(f"threads left running: {', '.join(names)}")
        self.was_interrupted = True
        self.flush_files()
        raise ExitTimeout("raftsman stopped waiting for this")

    def flush_files(self) -> None:
        """The interpreter never closes a file that a running thread can reach."""
        if not self.was_interrupted:
            return
        import gc
        import stat

        for value in gc.get_objects():
            if issubclass(type(value), (io.TextIOWrapper, io.BufferedWriter, io.BufferedRandom)):
                try:
                    # Flushing a pipe or a socket can block.
                    if stat.S_ISREG(os.fstat(value.fileno()).st_mode):
                        value.flush()
                except Exception:
                    continue


def wait(child: int, shared: "mmap.mmap", root: str) -> int:
    """The supervisor's side. Returns the child's exit code, or 0 if it had to be ended. SIGCHLD must be blocked."""
    deadline = None
    while True:
        process, status = os.waitpid(child, os.WNOHANG)
        if process:
            return 0 if deadline and deadline.interrupts else os.waitstatus_to_exitcode(status)
        if signal.sigtimedwait([signal.SIGCHLD], POLL_SECONDS) is None and shared[flags.EXITING]:
            deadline = deadline or Deadline(child, root)
            deadline.enforce()


class Deadline:
    def __init__(self, child: int, root: str) -> None:
        import json

        self.child = child
        # A stopped call may have left a thread that saves its checkpoint.
        paths = [journal.DIRECTORY, *json.loads(os.environ.get(journal.COLLECTS, "[]"))]
        self.paths = [os.path.normpath(os.path.join(root, path)) for path in paths]
        self.files = fingerprint(self.paths)
        self.began = time.monotonic()
        self.quiet_since = self.began
        self.interrupts = 0

    def enforce(self) -> None:
        now = time.monotonic()
        elapsed = now - self.began
        files = fingerprint(self.paths)
        if files != self.files and elapsed < LIMIT_SECONDS:
            self.quiet_since = now
        self.files = files
        is_quiet = now - self.quiet_since >= (STEP_SECONDS if self.interrupts else GRACE_SECONDS)
        reached_limit = not self.interrupts and elapsed >= LIMIT_SECONDS
        if not is_quiet and not reached_limit:
            return
        if reached_limit:
            log(f"files kept changing for {elapsed:.0f} s after the last call, so they may be incomplete")
        if not self.interrupts:
            log(f"the process has not exited {elapsed:.0f} s after its last call; ending it")
        elif self.interrupts == INTERRUPTS:
            log("killing the process, which has not finished its exit handlers")
        os.kill(self.child, INTERRUPT if self.interrupts < INTERRUPTS else signal.SIGKILL)
        self.interrupts += 1
        self.quiet_since = now


def fingerprint(paths: list[str]) -> int:
    """Changes when a file below these paths does."""
    value = 0
    pending = list(paths)
    while pending:
        path = pending.pop()
        try:
            status = os.lstat(path)
            value += hash((path, status.st_size, status.st_mtime_ns))
            if os.path.isdir(path) and not os.path.islink(path):
                pending += (f"{path}/{name}" for name in os.listdir(path))
        except OSError:
            continue
    return value
