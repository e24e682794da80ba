"""Runs the executable, with the working directory and environment in which the executor was created."""

import contextlib
import json
import os
import shlex
import subprocess
import sys
import threading
import time
from pathlib import Path
from typing import IO, Any

from ._errors import ClusterError
from ._executable import find_executable

USAGE, UNREACHABLE, DENIED = 2, 3, 4
# A cluster that has never responded is more likely misconfigured than restarting.
FIRST_CONTACT_SECONDS = 15.0

Completed = subprocess.CompletedProcess[str]


def notify(message: str) -> None:
    # A closed stderr must not end the thread that delivers the results.
    with contextlib.suppress(OSError, ValueError):
        print(f"raftsman: {message}", file=sys.stderr, flush=True)


class Cli:
    def __init__(self, connection: list[str], reconnect_timeout: float) -> None:
        self.connection, self.reconnect_timeout = connection, reconnect_timeout
        self.executable, self.cwd, self.env = find_executable(), Path.cwd(), dict(os.environ)
        self.has_connected = False

    @property
    def outage_limit(self) -> float:
        return min(self.reconnect_timeout, threading.TIMEOUT_MAX if self.has_connected else FIRST_CONTACT_SECONDS)

    def attach_code(self, name: str) -> str:
        """The Python expression that finds a Job of this cluster and namespace again."""
        pairs = (flag.removeprefix("--").split("=", 1) for flag in self.connection)
        keywords = ", ".join(f"{keyword}={value!r}" for keyword, value in pairs)
        return f"Executor({keywords}).attach({name!r})"

    def command(self, verb: str, *args: str) -> str:
        """A command for the user to run."""
        return shlex.join(["raftsman", "job", verb, *self.connection, *args])

    def start(
        self, verb: str, *args: str, stderr: int | IO[str] = subprocess.PIPE, noun: str = "job"
    ) -> subprocess.Popen[str]:
        return subprocess.Popen(
            [self.executable, noun, verb, *self.connection, *args],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=stderr,
            # Results must still arrive after the directory has been removed.
            cwd=self.cwd if verb in ("run", "retry") or self.cwd.exists() else "/",
            env=self.env,
            encoding="utf-8",
            errors="replace",
            # Interrupting a notebook's cell signals the kernel's whole process group.
            start_new_session=True,
        )

    def run(self, verb: str, *args: str, noun: str = "job") -> Completed:
        """Repeats the command while the cluster is unreachable, so it must be idempotent."""
        failed_at, pause = None, 0.1
        while True:
            with self.start(verb, *args, noun=noun) as process:
                try:
                    stdout, stderr = process.communicate()
                finally:
                    process.kill()
            code, failed_at = process.returncode, failed_at or time.monotonic()
            self.has_connected |= code == 0
            if code != UNREACHABLE or time.monotonic() - failed_at >= self.outage_limit:
                return Completed(args, code, stdout, stderr.strip() or f"`raftsman {noun} {verb}` ended with {code}")
            time.sleep(pause := min(2 * pause, 5))

    def text(self, verb: str, *args: str, noun: str = "job") -> str:
        ran = self.run(verb, *args, noun=noun)
        if ran.returncode != 0:
            raise ClusterError(ran.stderr)
        return ran.stdout

    def json(self, verb: str, *args: str) -> Any:
        return json.loads(self.text(verb, "--output=json", *args))
