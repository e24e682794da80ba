"""Runs builds, test executables and other steps, and records how each ended."""

import json
import os
import re
import subprocess
import tempfile
import time
from collections import Counter
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from .selection import Selection

ROOT = Path(__file__).resolve().parents[2]
# Every build selects the whole workspace, so that all resolve the same features.
BUILD = ["cargo", "build", "--locked", "--workspace", "--message-format=json-render-diagnostics"]
# kubectl spends a quarter of its short life collecting garbage.
GO_RUNTIME = {"GOGC": "800"}
SUITES = "tests/suites"
SCENARIOS = "scenarios/scenarios"
# Stands for the executable in the name of a check that is one command.
STEP = "step"
# The record that tests/src/prerequisites.rs prints.
MISSING = re.compile(r"^RAFTSMAN_MISSING=(\S+)$", re.MULTILINE)


@dataclass(frozen=True)
class Binary:
    """A test executable. Its name is the package's directory and the target, as in `store/suite`."""

    name: str
    path: Path
    directory: Path


@dataclass
class Build:
    """The test executables of one `cargo build`, and the package that each compiled file belongs to."""

    binaries: list[Binary] = field(default_factory=list)
    files: dict[str, str] = field(default_factory=dict)

    def binary(self, name: str) -> Binary:
        return next(binary for binary in self.binaries if binary.name == name)

    def add(self, line: str) -> None:
        message = json.loads(line)
        if message["reason"] != "compiler-artifact":
            return
        directory = Path(message["manifest_path"]).parent
        self.files.update(dict.fromkeys(message["filenames"], f"{directory.name} {message['features']}"))
        if message["profile"]["test"] and message["executable"]:
            target = "lib" if "lib" in message["target"]["kind"] else message["target"]["name"]
            self.binaries.append(Binary(f"{directory.name}/{target}", Path(message["executable"]), directory))


@dataclass
class Report:
    selection: Selection = field(default_factory=Selection)
    # Name, seconds, and CPU seconds.
    phases: list[tuple[str, float, float]] = field(default_factory=list)
    # Seconds, by binary and test.
    tests: dict[tuple[str, str], float] = field(default_factory=dict)
    # What failed, and its output.
    failures: list[tuple[str, str]] = field(default_factory=list)
    # The lines that tests/src/patience.rs logs.
    close_waits: list[str] = field(default_factory=list)
    # The variables of a long form, which also prints what passing tests have measured. The caller's own take precedence.
    sizes: Mapping[str, str] = field(default_factory=dict)

    def run(self, phase: str, command: Sequence[object], read: Callable[[str], None], **options: Any) -> int:
        """Runs one timed command, passes each line of its stdout to `read`, and returns its exit code."""
        began = time.monotonic()
        with subprocess.Popen(list(map(str, command)), stdout=subprocess.PIPE, text=True, errors="replace", **options) as child:
            for line in child.stdout or []:
                read(line)
            _, status, usage = os.wait4(child.pid, 0)
            child.returncode = os.waitstatus_to_exitcode(status)
        self.phases.append((phase, time.monotonic() - began, usage.ru_utime + usage.ru_stime))
        return child.returncode

    def step(self, phase: str, command: Sequence[object], read: Callable[[str], None] | None = None) -> bool:
        code = self.run(phase, command, read or echo, cwd=ROOT)
        if code != 0:
            self.failures.append((phase, f"ended with {code}; its output is above"))
        return code == 0

    def install(self, script: str) -> bool:
        """Runs a line of `scripts/`. The report repeats the end of its output, because the compiler's soon hides it."""
        lines: list[str] = []

        def read(line: str) -> None:
            lines.append(line)
            echo(line)

        code = self.run(script, f"scripts/{script}".split(), read, cwd=ROOT, stderr=subprocess.STDOUT)
        if code != 0:
            self.failures.append((script, "".join(lines[-30:])))
        return code == 0

    def check(self, phase: str, command: Sequence[object]) -> None:
        """Runs a command that counts as one test."""
        began = time.monotonic()
        if self.selection.choose(STEP, [phase]):
            if self.step(phase, command):
                self.selection.record_pass(STEP, phase)
            self.tests[STEP, phase] = time.monotonic() - began

    def list_tests(self, binary: Binary, filters: Sequence[str]) -> list[str]:
        listed = subprocess.run([binary.path, "--list", *filters], capture_output=True, text=True, check=False)
        names = [line.removesuffix(": test") for line in listed.stdout.splitlines() if line.endswith(": test")]
        if listed.returncode != 0:
            self.failures.append((binary.name, f"cannot list its tests: {listed.stderr}"))
        elif filters and not names:
            self.failures.append((binary.name, f"no test matches {list(filters)}"))
        return names

    def finish_test(self, binary: str, event: dict[str, Any]) -> str:
        """Records a test's last event, and returns `ok`, `failed` or `left out`."""
        name = event["name"]
        output = event.get("stdout", "")
        if event["event"] == "failed" and self.selection.leave_out(binary, name, MISSING.findall(output)):
            return "left out"
        self.tests[binary, name] = event["exec_time"]
        if event["event"] == "ok":
            self.selection.record_pass(binary, name)
            echo(output)
            return "ok"
        self.failures.append((f"{binary} {name}", output))
        echo(output)
        return "failed"

    def build(self, phase: str, *targets: str, niceness: int = 0) -> Build | None:
        built = Build()
        return built if self.step(phase, ["nice", f"-n{niceness}", *BUILD, *targets], built.add) else None

    def test(self, binary: Binary, threads: int, filters: Sequence[str] = (), phase: str = "", prefix: Sequence[str] = ()) -> None:
        """Runs a test executable. A test's time excludes its wait for a turn (tests/src/turn.rs)."""
        phase = phase or binary.name
        chosen = self.selection.choose(binary.name, self.list_tests(binary, filters))
        if not chosen:
            return
        running: set[str] = set()
        outcomes: Counter[str] = Counter()
        summary: dict[str, Any] = {}

        def read(line: str) -> None:
            # A test's child process may write to stdout too.
            other, marker, rest = line.partition('{ "type": ')
            echo(other)
            event = json.loads(marker + rest) if marker else {"type": None}
            if event["type"] == "suite":
                summary.update(event)
            elif event["type"] == "test" and event["event"] == "started":
                running.add(event["name"])
            elif event["type"] == "test" and event["event"] == "timeout" and binary.name != SUITES:
                echo(f"still running: {binary.name} {event['name']}\n")
            elif event["type"] == "test" and event["event"] in ("ok", "failed"):
                running.discard(event["name"])
                outcome = self.finish_test(binary.name, event)
                outcomes[outcome] += 1
                if outcome == "failed" or (outcome == "ok" and binary.name == SUITES):
                    left = f"; left: {' '.join(sorted(running))}" if 0 < len(running) <= 3 else ""
                    echo(f"{outcome} {binary.name} {event['name']}{left}\n")

        with tempfile.NamedTemporaryFile("r") as turns, tempfile.NamedTemporaryFile("r") as waits:
            # libtest prints times only with this variable. Nothing is compiled with it.
            env = {**GO_RUNTIME, **self.sizes, **os.environ, "RUSTC_BOOTSTRAP": "1", "RAFTSMAN_TURN_LOG": turns.name}
            # The scenarios wait in simulated time, which load does not change.
            if binary.name == SUITES:
                env["RAFTSMAN_WAIT_LOG"] = waits.name
            flags = ["-Zunstable-options", "--format=json", "--report-time", f"--test-threads={threads}"]
            flags += ["--show-output"] if self.sizes else []
            code = self.run(phase, [*prefix, binary.path, *flags, "--exact", *chosen], read, cwd=binary.directory, env=env)
            self.close_waits += waits.read().splitlines()
            held = seconds_in_turns(turns)
            self.tests.update({(binary.name, test): held[test] for test in held if (binary.name, test) in self.tests})
        if "passed" not in summary or (code != 0 and not summary["failed"]):
            self.failures.append((phase, f"ended with {code}; unfinished tests: {sorted(running)}"))
        elif sum(outcomes.values()) != len(chosen):
            self.failures.append((phase, f"only {sum(outcomes.values())} of {len(chosen)} tests ran"))
        else:
            echo(f"{phase}: {outcomes['ok']} passed, {outcomes['failed']} failed\n")

    def text(self, seconds: float, advice: str = "") -> str:
        lines = [f"---- {name} ----\n{output}" for name, output in self.failures]
        lines += ["", "   time     CPU  phase (some overlap; those under 5 s are left out)"]
        lines += [f"{clock(wall)} {clock(cpu)}  {name}" for name, wall, cpu in self.phases if wall >= 5]
        slowest = sorted(self.tests.items(), key=lambda item: -item[1])[:10]
        lines += ["", "   time  slowest tests", *(f"{clock(took)}  {' '.join(test)}" for test, took in slowest), ""]
        if self.close_waits:
            lines += ["waits that used half of their limit or more", *(f"  {wait}" for wait in self.close_waits), ""]
        lines += [*self.selection.summary(), *advice.splitlines()]
        lines += [f"FAILED {name}" for name, _ in self.failures]
        counts = f"{len(self.tests)} tests, {len(self.failures)} failures, {len(self.selection.left_out)} left out"
        return "\n".join([*lines, f"{counts}, in {clock(seconds).strip()}\n"])


def seconds_in_turns(log: Iterable[str]) -> dict[str, float]:
    """For how long each test had at least one turn, from lines of the form `START END TEST`."""
    seconds: dict[str, float] = {}
    until: dict[str, float] = {}
    for start, end, test in sorted((float(start), float(end), test) for start, end, test in map(str.split, log)):
        counted = max(start, until.get(test, start))
        until[test] = max(counted, end)
        seconds[test] = seconds.get(test, 0) + until[test] - counted
    return seconds


def echo(text: str) -> None:
    print(text, end="", flush=True)


def clock(seconds: float) -> str:
    return f"{round(seconds) // 60:4}:{round(seconds) % 60:02}"
