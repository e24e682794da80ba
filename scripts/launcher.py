"""Starts daemons and `dev` clusters for every Python script and test."""

import os
import re
import subprocess
import tempfile
import time
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import TypeVar

T = TypeVar("T")

TIMEOUT = 120
READY = re.compile(r"^ready\b(.*)\n", re.MULTILINE)


class Failure(Exception):
    """A daemon has exited, or something has not happened."""


def wait_until(what: str, probe: Callable[[], T | None], timeout: float = TIMEOUT) -> T:
    """Returns the first true result of `probe`."""
    deadline = time.monotonic() + timeout
    while not (result := probe()):
        if time.monotonic() > deadline:
            raise Failure(f"timed out after {timeout} s waiting for: {what}")
        time.sleep(0.2)
    return result


class Daemon(subprocess.Popen[bytes]):
    """Appends its stdout and stderr to `log`, or else to a file without a name."""

    def __init__(self, name: str, command: Sequence[object], log: Path | None = None, env: Mapping[str, str] | None = None) -> None:
        self.name = name
        self._log = log.open("a+b") if log else tempfile.TemporaryFile("a+b")
        self._start = os.fstat(self._log.fileno()).st_size
        super().__init__([str(word) for word in command], env=env, stdin=subprocess.DEVNULL, stdout=self._log, stderr=self._log)

    def output(self) -> str:
        """What this process has written. Fails if it has exited."""
        code = self.poll()
        size = os.fstat(self._log.fileno()).st_size
        text = os.pread(self._log.fileno(), size - self._start, self._start).decode(errors="replace")
        if code is not None:
            raise Failure(f"{self.name} exited with code {code}:\n{text[-2000:]}")
        return text

    def wait_until_ready(self, timeout: float = TIMEOUT) -> dict[str, str]:
        """Returns the fields of Raftsman's line `ready`, such as the URL `api`."""
        line = wait_until(f"{self.name} to start", lambda: READY.search(self.output()), timeout)
        return dict(field.split("=", 1) for field in line[1].split() if "=" in field)

    def stop(self) -> None:
        self.terminate()
        self.wait()
        self._log.close()


class DevCluster:
    """A `raftsman dev` on free loopback ports, which is ready."""

    def __init__(
        self, raftsman: Path | str, data: Path, *flags: str, log: Path | None = None, env: Mapping[str, str] | None = None
    ) -> None:
        self.kubeconfig = data / "admin.kubeconfig"
        command = [raftsman, "dev", f"--data-dir={data}", "--listen-api=127.0.0.1:0", "--listen-client=127.0.0.1:0", *flags]
        self.process = Daemon("raftsman dev", command, log, env)
        try:
            self.urls = self.process.wait_until_ready()
        except BaseException:
            self.process.stop()
            raise
