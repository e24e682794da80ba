"""The host volume through which a test observes and steers its programs.

A program logs what it does. After some steps there is a gate. The first attempt of a task that reaches a gate waits there for an order
or a signal, and later attempts pass. So every interruption happens at a known step, and a task cannot finish unless it has happened.
"""

import fcntl
import json
import os
import time
import uuid
from collections import Counter
from collections.abc import Callable
from dataclasses import asdict, dataclass
from pathlib import Path

MOUNT = "/mnt"
# The orders.
PROCEED = "proceed"
FAIL = "fail"
EXHAUST_MEMORY = "exhaust-memory"
CHECKPOINT_EXIT = "checkpoint-exit"
DIE_WHILE_SAVING = "die-while-saving"

# A program at a gate ticks 20 times a second.
FROZEN_AFTER_SECONDS = 5


@dataclass(frozen=True)
class Entry:
    task: int
    attempt: str
    node: str
    event: str
    step: int


def write_atomically(path: Path, text: str) -> None:
    new = path.with_name(path.name + ".new")
    new.write_text(text)
    new.replace(path)


class Attempt:
    """The program's side."""

    def __init__(self, directory: Path, task: int):
        self.directory = directory
        self.task = task
        self.id = uuid.uuid4().hex[:8]
        # The kernel releases this lock however the process ends.
        self.lock = (directory / f"alive-{self.id}").open("w")
        fcntl.flock(self.lock, fcntl.LOCK_EX)

    def log(self, event: str, step: int) -> None:
        entry = Entry(self.task, self.id, os.environ.get("NODE", ""), event, step)
        with (self.directory / "log").open("a") as log:
            log.write(json.dumps(asdict(entry)) + "\n")

    def note_live_directory(self, directory: Path) -> None:
        """Lets the test tell this directory from the copies on its node."""
        (self.directory / f"inode-{self.id}").write_text(str(directory.stat().st_ino))

    def wait_at_gate(self, step: int, is_signalled: Callable[[], bool]) -> str | None:
        """Returns the order, or None after a signal."""
        try:
            (self.directory / f"reached-{step}-{self.task}").touch(exist_ok=False)
        except FileExistsError:
            return PROCEED
        tick = self.directory / f"tick-{self.id}"
        tick.touch()
        self.log("gate", step)
        order = self.directory / f"order-{step}-{self.task}"
        while not is_signalled():
            tick.touch()
            if order.exists():
                return order.read_text()
            time.sleep(0.05)
        return None


class Volume:
    """The test's side."""

    def __init__(self, directory: Path):
        self.directory = directory
        directory.mkdir()
        (directory / "log").touch()

    def entries(self, event: str | None = None) -> list[Entry]:
        complete_lines = (self.directory / "log").read_text().split("\n")[:-1]
        entries = [Entry(**json.loads(line)) for line in complete_lines]
        return [entry for entry in entries if event in (None, entry.event)]

    def at_gate(self, step: int, tasks: int) -> list[Entry]:
        """Returns an entry for each task, in order, or nothing until all have arrived."""
        arrived = sorted((entry for entry in self.entries("gate") if entry.step == step), key=lambda entry: entry.task)
        return arrived if len(arrived) == tasks else []

    def order(self, held: list[Entry], order: str) -> None:
        for entry in held:
            write_atomically(self.directory / f"order-{entry.step}-{entry.task}", order)

    def have_ended(self, held: list[Entry]) -> bool:
        for entry in held:
            with (self.directory / f"alive-{entry.attempt}").open() as lock:
                try:
                    fcntl.flock(lock, fcntl.LOCK_SH | fcntl.LOCK_NB)
                except BlockingIOError:
                    return False
        return True

    def last_ticks(self, held: list[Entry]) -> list[float]:
        return [(self.directory / f"tick-{entry.attempt}").stat().st_mtime for entry in held]

    def are_frozen(self, held: list[Entry]) -> bool:
        """Whether these attempts are alive at their gates, and do not run."""
        is_still = max(self.last_ticks(held)) < time.time() - FROZEN_AFTER_SECONDS
        return is_still and not any(self.have_ended([entry]) for entry in held)

    def live_inode(self, entry: Entry) -> int:
        return int((self.directory / f"inode-{entry.attempt}").read_text())

    def runs_of_steps(self, task: int) -> Counter:
        return Counter(entry.step for entry in self.entries("step") if entry.task == task)

    def diagnostics(self) -> str:
        attempts: dict[str, list[str]] = {}
        for entry in self.entries():
            text = str(entry.step) if entry.event == "step" else f"{entry.event}@{entry.step}"
            attempts.setdefault(f"task {entry.task} on {entry.node} ({entry.attempt})", []).append(text)
        return "\n".join(["--- steps", *(f"{attempt}: {' '.join(events)}" for attempt, events in attempts.items())])
