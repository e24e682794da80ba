"""The program that every cell runs: a command (`program.py SETTINGS`), or a call of the executor.

Each step appends a row to results/metrics.csv and extends a checksum, which is the state. An early step writes results/best.
The program acts on a signal at its next gate, so that the ranks of a gang stop after the same step.
"""

import hashlib
import json
import os
import signal
import sys
import time
from dataclasses import dataclass
from pathlib import Path

from volume import CHECKPOINT_EXIT, DIE_WHILE_SAVING, EXHAUST_MEMORY, FAIL, MOUNT, Attempt, write_atomically

STEPS = 12
BEST_STEP = 1
SAVE_INTERVAL = 2
SLOW_SAVE_SECONDS = 2
EXIT_CODE = 85

# The ways to save.
PERIODIC = "periodic"  # Every other step. It handles no signal.
SIGTERM = "sigterm"  # On SIGTERM, and exits with 0.
USR1 = "usr1"  # Slowly, on SIGUSR1. SIGTERM kills it.
EXIT = "exit"  # Before it exits with EXIT_CODE, which it does on an order or on SIGUSR1.
IN_PLACE = "in-place"  # Like PERIODIC, but it overwrites its file instead of renaming a new one.
EVERY_STEP = "every-step"  # It handles no signal.
# The steps between the saves of the ways that need no signal.
INTERVALS = {PERIODIC: SAVE_INTERVAL, IN_PLACE: SAVE_INTERVAL, EVERY_STEP: 1}


@dataclass(frozen=True)
class Settings:
    way: str
    gates: list[int]
    gang: bool = False
    only_rank_0_saves: bool = False
    volume: str = MOUNT


class Peer:
    """The other rank of a gang of two, in this attempt."""

    def __init__(self, attempt: Attempt):
        self.attempt = attempt
        self.rank = 1 - attempt.task
        # Each rank echoes the other's ID. The files of earlier attempts cannot contain this attempt's.
        mine = attempt.directory / f"hello-{attempt.task}"
        theirs = attempt.directory / f"hello-{self.rank}"
        while True:
            hello = json.loads(theirs.read_text()) if theirs.exists() else {}
            write_atomically(mine, json.dumps({"id": attempt.id, "echo": hello.get("id")}))
            if hello.get("echo") == attempt.id:
                self.id = hello["id"]
                return
            time.sleep(0.05)

    def all_gather(self, name: str, value: object) -> list:
        """Returns the values of both ranks, in order. Like a real collective, it hangs if the peer is gone."""
        write_atomically(self.attempt.directory / f"{name}-{self.attempt.id}", json.dumps(value))
        theirs = self.attempt.directory / f"{name}-{self.id}"
        while not theirs.exists():
            time.sleep(0.01)
        other = json.loads(theirs.read_text())
        return [other, value] if self.rank == 0 else [value, other]


class Training:
    def __init__(self, settings: Settings, task: int, state: Path, results: Path):
        self.settings = settings
        self.task = task
        self.state = state / "state.json"
        self.results = results
        self.is_signalled = False
        if settings.way not in INTERVALS:
            signal.signal(signal.SIGTERM if settings.way == SIGTERM else signal.SIGUSR1, self.note_signal)
        self.attempt = Attempt(Path(settings.volume), task)
        state.mkdir(exist_ok=True)
        self.attempt.note_live_directory(state)
        self.step, self.checksum = json.loads(self.state.read_text()) if self.state.exists() else [0, ""]
        self.attempt.log("start", self.step)
        results.mkdir(parents=True, exist_ok=True)
        self.peer = Peer(self.attempt) if settings.gang else None

    def note_signal(self, _number, _frame) -> None:
        self.is_signalled = True

    def run(self) -> int | None:
        """Returns an exit code if it stops before the end."""
        if self.peer:
            states = self.peer.all_gather("state", [self.step, self.checksum])
            if states[0] != states[1] and not self.settings.only_rank_0_saves:
                self.attempt.log("mismatch", self.step)
                raise RuntimeError(f"the ranks start from different states: {states}")
            self.step, self.checksum = states[0]
        while self.step < STEPS:
            self.advance()
            if self.settings.way in INTERVALS and self.step % INTERVALS[self.settings.way] == 0:
                self.save()
            if self.step in self.settings.gates and (code := self.pass_gate()) is not None:
                return code
        (self.results / "final").write_text(self.checksum)
        self.attempt.log("done", self.step)
        return None

    def advance(self) -> None:
        self.step += 1
        share = f"{self.task}/{self.step}"
        shares = self.peer.all_gather(f"step-{self.step}", share) if self.peer else [share]
        self.checksum = hashlib.sha256(" ".join([self.checksum, *shares]).encode()).hexdigest()
        with (self.results / "metrics.csv").open("a") as metrics:
            metrics.write(f"{self.task},{self.step},{self.checksum}\n")
        if self.step == BEST_STEP:
            (self.results / "best").write_bytes(bytes.fromhex(self.checksum) * 4096)
        self.attempt.log("step", self.step)
        print(f"step {self.step}")

    def pass_gate(self) -> int | None:
        order = self.attempt.wait_at_gate(self.step, lambda: self.is_signalled)
        if order == FAIL:
            self.attempt.log("fail", self.step)
            raise RuntimeError("the planned failure")
        if order == EXHAUST_MEMORY:
            ballast = b"x" * (int(os.environ["JOB_MEMORY_MIB"]) << 21)
            raise RuntimeError(f"{len(ballast)} bytes are within the limit")
        if order == DIE_WHILE_SAVING:
            self.attempt.log("torn", self.step)
            self.state.write_text(f"[{self.step}, ")
            os.kill(os.getpid(), signal.SIGKILL)
        if order == CHECKPOINT_EXIT:
            if self.settings.way not in INTERVALS:
                self.save()
            return EXIT_CODE
        if order is not None:
            return None
        self.attempt.log("signal", self.step)
        if self.settings.way == USR1:
            time.sleep(SLOW_SAVE_SECONDS)
        self.save()
        # After --signal, a program may exit with any code. Task 0 tries a success, and task 1 a failure.
        return {SIGTERM: 0, USR1: self.task, EXIT: EXIT_CODE}[self.settings.way]

    def save(self) -> None:
        if self.task == 0 or not self.settings.only_rank_0_saves:
            write = Path.write_text if self.settings.way == IN_PLACE else write_atomically
            write(self.state, json.dumps([self.step, self.checksum]))
            self.attempt.log("save", self.step)


def call(settings: Settings, task: int) -> str:
    """After a signal it returns an unfinished checksum, which the executor must not deliver."""
    import raftsman

    training = Training(settings, task, Path(raftsman.checkpoint_dir()), Path("results"))
    training.run()
    return training.checksum


if __name__ == "__main__":
    index = int(os.environ.get("TASK") or os.environ.get("JOB_COMPLETION_INDEX", "0"))
    sys.exit(Training(Settings(**json.loads(sys.argv[1])), index, Path("state"), Path("results")).run())
