"""Runs a test in its own network, mount and PID namespaces, and removes everything that it leaves."""

import contextlib
import os
import re
import shutil
import signal
import subprocess
import sys
import tempfile
from dataclasses import dataclass
from pathlib import Path

UID = re.compile(r"[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}")
CGROUPS = Path("/sys/fs/cgroup")

running: set[subprocess.Popen] = set()


@dataclass(frozen=True)
class Outcome:
    passed: bool
    output: str


def find_binary(given: str | None) -> Path:
    """Checks the prerequisites, and exits with a list of those that are missing."""
    missing = [tool for tool in ("unshare", "setpriv", "mount", "ip") if not shutil.which(tool)]
    if os.geteuid() != 0:
        missing.append("root")
    binary = shutil.which(given or "raftsman")
    if not binary:
        missing.append(f"the executable {given}" if given else "raftsman in PATH, or --binary")
    if missing:
        sys.exit("needed: " + ", ".join(missing))
    return Path(binary).resolve()


def require_isolated() -> None:
    if os.getpid() != 1:
        sys.exit("--inside is for internal use")


def exit_on_signals() -> None:
    def stop(number, _frame):
        for process in list(running):
            process.kill()
        sys.exit(128 + number)

    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, stop)


def run(script: str, arguments: list[str], timeout: float, keep: bool) -> Outcome:
    """Runs `script --inside ARGUMENTS` in a new directory. It is PID 1, so its exit ends all its processes and mounts."""
    directory = Path(tempfile.mkdtemp(prefix="interruptions-"))
    command = ["setpriv", "--pdeathsig=KILL", "unshare", "--net", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc"]
    command += [sys.executable, "-B", "-u", str(Path(script).resolve()), "--inside", *arguments]
    environment = {name: value for name, value in os.environ.items() if not name.startswith("RAFTSMAN_")}
    try:
        process = subprocess.Popen(
            command, cwd=directory, env=environment, text=True,
            stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT,
        )
        running.add(process)
        try:
            output = process.communicate(timeout=timeout)[0]
        except subprocess.TimeoutExpired:
            process.kill()
            output = f"killed after {timeout} s\n" + process.communicate()[0]
        finally:
            process.kill()
            process.wait()
            running.discard(process)
    finally:
        remove_cgroups(directory)
        if not keep:
            shutil.rmtree(directory, ignore_errors=True)
    return Outcome(process.returncode == 0, output + (f"kept {directory}\n" if keep else ""))


def remove_cgroups(directory: Path) -> None:
    """An agent that is killed leaves its containers' cgroups, which are named after their Pods' UIDs."""
    uids = {match[0] for path in directory.glob("node-*/agent/pods/*") if (match := UID.search(path.name))}
    for uid in uids:
        for cgroup in [*CGROUPS.glob(f"raftsman/{uid}.*"), *CGROUPS.glob(f"*/raftsman/{uid}.*")]:
            with contextlib.suppress(OSError):
                cgroup.rmdir()
