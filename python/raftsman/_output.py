"""`output=True`: prints what the tasks of each Job print."""

import atexit
import contextlib
import subprocess
import sys
import tempfile
import threading
import time

from . import _job
from ._cli import Cli, notify
from ._errors import ClusterError

# How long a shutdown waits for the last lines.
LAST_LINES_SECONDS = 30.0


class Output:
    def __init__(self, cli: Cli) -> None:
        self._cli = cli
        self._lock = threading.Lock()
        self._followers: dict[threading.Thread, subprocess.Popen[str] | None] = {}

    def follow(self, name: str, uid: str) -> None:
        thread = threading.Thread(target=self._copy, args=(name, uid), name="raftsman-output", daemon=True)
        with self._lock:
            if not self._followers:
                atexit.register(self._stop)
            try:
                thread.start()
            except RuntimeError:
                # Python 3.12 starts no thread while it exits.
                return notify(f"see `{self._cli.command('logs', name)}` for the output")
            self._followers[thread] = None

    def wait(self) -> None:
        deadline = time.monotonic() + LAST_LINES_SECONDS
        with self._lock:
            threads = list(self._followers)
        for thread in threads:
            thread.join(max(0, deadline - time.monotonic()))

    def _copy(self, name: str, uid: str) -> None:
        """The lines pass through this process, because a notebook shows only what is written to `sys.stdout`."""
        try:
            with tempfile.TemporaryFile("w+", errors="replace") as stderr:
                with self._cli.start("logs", name, f"--uid={uid}", "--follow", stderr=stderr) as process:
                    with self._lock:
                        self._followers[threading.current_thread()] = process
                    for line in process.stdout or ():
                        with contextlib.suppress(OSError, ValueError):
                            print(line, end="", file=sys.stdout, flush=True)
                stderr.seek(0)
                if process.returncode > 0 and not self._was_cancelled(name, uid):
                    notify(f"the output of Job {name} may be incomplete: {stderr.read().strip()}")
        finally:
            with self._lock:
                del self._followers[threading.current_thread()]
                if not self._followers:
                    atexit.unregister(self._stop)

    def _was_cancelled(self, name: str, uid: str) -> bool:
        try:
            return bool(_job.find(self._cli, f"{name} {uid}")["end"] == "Cancelled")
        except (ClusterError, RuntimeError):
            return False

    def _stop(self) -> None:
        with self._lock:
            for process in filter(None, self._followers.values()):
                process.kill()
