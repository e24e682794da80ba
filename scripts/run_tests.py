#!/usr/bin/env python3
"""Builds and runs the tests. Ends with every failure, the time of each phase, and the ten slowest tests.

    run_tests.py all          `make test`
    run_tests.py quick        `make test-quick`: the unit and component tests that need no root, Go, Docker or browser
    run_tests.py durations    `make durations`: runs the suites, and rewrites tests/durations.txt

Run it through make, which sets the environment.
"""

import json
import os
import shutil
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterable, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

ROOT = Path(__file__).resolve().parent.parent
# Every build selects the whole workspace, so that all resolve the same features.
BUILD = ["cargo", "build", "--locked", "--workspace", "--message-format=json-render-diagnostics"]
TOOLS = [["needs.sh", "test"], ["python.sh"], ["promtool.sh"], ["console.sh", "install"], ["peers.sh"]]
# What `quick` leaves out of each executable: the tests whose names contain these words, or with "" all.
NOT_QUICK = {
    "agent/containers": [""],
    "agent/lib": ["it_is_mounted_while", "the_group_gets_every_file", "a_folder_in_memory_has_a_size"],
    "images/lib": ["removal_stops_at_a_mount_point"],
    "manifest/kubectl": [""],
    "runtime/shim": [""],
    "runtime/unpack": [""],
    "store/suite": ["peer::", "a_disk_that_others_fill"],
}
SUITES = "tests/suites"
SCENARIOS = "scenarios/scenarios"
# The first seed runs twice, to compare its traces. In seed 7, the nodes' server stays cut
# off from its peers. Two stress queues, and the last repairs a pipeline.
SEEDS = ["run", "--from=1", "--count=2", "--twice=1", "--also=7,1000003,1000076,2000001"]
# A simulation's result does not depend on load, so it runs in the time that other tests leave idle. Only its limits count real
# time: the one for a whole run is raised, and a lower priority could trip the watchdog for a single step.
IN_BACKGROUND = ["nice", "-n10", "env", f"RAFTSMAN_SIM_MINUTES={os.environ.get('RAFTSMAN_SIM_MINUTES', '40')}"]
# kubectl spends a quarter of its short life collecting garbage.
GO_RUNTIME = {"GOGC": "800"}
# Shorter tests are not listed in tests/durations.txt.
LONG_SECONDS = 30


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
    # Name, seconds, and CPU seconds.
    phases: list[tuple[str, float, float]] = field(default_factory=list)
    # Seconds, by binary and test.
    tests: dict[tuple[str, str], float] = field(default_factory=dict)
    # What failed, and its output.
    failures: list[tuple[str, str]] = field(default_factory=list)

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

    def build(self, phase: str, *targets: str, niceness: int = 0) -> Build | None:
        built = Build()
        return built if self.step(phase, ["nice", f"-n{niceness}", *BUILD, *targets], built.add) else None

    def test(self, binary: Binary, threads: int, filters: Sequence[str] = (), phase: str = "", prefix: Sequence[str] = ()) -> None:
        """Runs a test executable. A test's time excludes its wait for a turn (tests/src/turn.rs)."""
        phase = phase or binary.name
        running: set[str] = set()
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
                self.tests[binary.name, event["name"]] = event["exec_time"]
                if event["event"] == "failed":
                    self.failures.append((f"{binary.name} {event['name']}", event.get("stdout", "")))
                    echo(event.get("stdout", ""))
                if event["event"] == "failed" or binary.name == SUITES:
                    left = f"; left: {' '.join(sorted(running))}" if 0 < len(running) <= 3 else ""
                    echo(f"{event['event']} {binary.name} {event['name']}{left}\n")

        with tempfile.NamedTemporaryFile("r") as turns:
            # libtest prints times only with this variable. Nothing is compiled with it.
            env = {**GO_RUNTIME, **os.environ, "RUSTC_BOOTSTRAP": "1", "RAFTSMAN_TURN_LOG": turns.name}
            flags = ["-Zunstable-options", "--format=json", "--report-time", f"--test-threads={threads}"]
            code = self.run(phase, [*prefix, binary.path, *flags, *filters], read, cwd=binary.directory, env=env)
            held = seconds_in_turns(turns)
            self.tests.update({(binary.name, test): held[test] for test in held if (binary.name, test) in self.tests})
        if "passed" not in summary or (code != 0 and not summary["failed"]):
            self.failures.append((phase, f"ended with {code}; unfinished tests: {sorted(running)}"))
        elif summary["filtered_out"] and not summary["passed"] + summary["failed"]:
            self.failures.append((phase, f"no test matches {list(filters)}"))
        else:
            echo(f"{phase}: {summary['passed']} passed, {summary['failed']} failed\n")

    def text(self, seconds: float) -> str:
        lines = [f"---- {name} ----\n{output}" for name, output in self.failures]
        lines += ["", "   time     CPU  phase (some overlap; those under 5 s are left out)"]
        lines += [f"{clock(wall)} {clock(cpu)}  {name}" for name, wall, cpu in self.phases if wall >= 5]
        slowest = sorted(self.tests.items(), key=lambda item: -item[1])[:10]
        lines += ["", "   time  slowest tests", *(f"{clock(took)}  {' '.join(test)}" for test, took in slowest), ""]
        lines += [f"FAILED {name}" for name, _ in self.failures]
        return "\n".join([*lines, f"{len(self.tests)} tests, {len(self.failures)} failures, in {clock(seconds).strip()}\n"])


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


def prepare(report: Report) -> Build | None:
    """Builds the executables and the suites, and meanwhile installs the tools that they use."""

    def install() -> bool:
        return all(report.step(" ".join(tool), [ROOT / "scripts" / tool[0], *tool[1:]]) for tool in TOOLS)

    with ThreadPoolExecutor() as pool:
        installed = pool.submit(install)
        built = report.build("build the product and the suites", "--bins", "--test=suites", "--test=scenarios", "--timings")
        return built if installed.result() else None


def check_demo_build(report: Report, built: Build) -> None:
    """Fails if `make demo` compiles any crate differently than the tests do."""
    demo = report.build("build the demo", "--bin=raftsman")
    if twice := sorted({package for file, package in (demo or Build()).files.items() if file not in built.files}):
        advice = "A dev-dependency enables a feature that the product lacks. Enable it in tests/Cargo.toml too."
        report.failures.append(("one feature set", "\n".join(["These crates are compiled twice:", *twice, advice])))


def check_disk(report: Report) -> None:
    """On a disk this full the store rejects writes (`low_disk_bytes` in its quota.rs), and tests fail for no visible reason."""
    directory = tempfile.gettempdir()
    disk = shutil.disk_usage(directory)
    needed = min(disk.total // 20, 8 << 30) + (2 << 30)
    if disk.free < needed:
        text = f"{directory} has {disk.free >> 20} MiB free, and the tests need {needed >> 20}. Free some space, or set TMPDIR."
        report.failures.append(("free disk space", text))


def run_units(report: Report, built: Build, skipped: dict[str, list[str]]) -> None:
    binaries = [binary for binary in built.binaries if "" not in skipped.get(binary.name, [])]
    # Size stands in for duration.
    binaries.sort(key=lambda binary: -binary.path.stat().st_size)

    def run(binary: Binary) -> None:
        report.test(binary, 4, [f"--skip={words}" for words in skipped.get(binary.name, [])])

    with ThreadPoolExecutor(max(2, (os.cpu_count() or 1) // 2)) as pool:
        list(pool.map(run, binaries))


def run_suites(report: Report, suites: Binary) -> None:
    # More threads than tests: all queue for a turn at once, so that the longest can start first.
    report.test(suites, 2000, ["--skip=docker::"], "the suites")


def run_simulations(report: Report, scenarios: Binary) -> None:
    # A simulation keeps exactly one CPU busy.
    report.test(scenarios, len(os.sched_getaffinity(0)), phase="the scenarios", prefix=IN_BACKGROUND)
    report.step("the simulation's fixed seeds", [*IN_BACKGROUND, scenarios.path.parent.with_name("sim-seeds"), *SEEDS])


def run_all(report: Report) -> None:
    if not (built := prepare(report)):
        return
    check_demo_build(report, built)
    suites = built.binary(SUITES)
    with ThreadPoolExecutor(1) as background:
        compiled = background.submit(report.build, "build the unit tests", "--tests", niceness=19)
        # Apart from the others, because its six daemons share the CPU weight of one cgroup.
        report.test(suites, 4, ["docker::"], "the Docker suite")
        simulated = background.submit(run_simulations, report, built.binary(SCENARIOS))
        run_suites(report, suites)
        if units := compiled.result():
            run_units(report, units, {})
        report.step("the console's unit tests", [ROOT / "scripts/console.sh", "unit"])
        report.step("the tests of the scripts", [sys.executable, "-B", "-m", "unittest", "discover", "-q", "-s", "scripts/tests"])
        python = Path(os.environ["RAFTSMAN_CACHE"], "python/bin/python")
        report.step("the Python package's unit tests", [python, "-m", "pytest", "python/tests"])
        simulated.result()


def run_quick(report: Report) -> None:
    if built := report.build("build the unit tests", "--tests"):
        run_units(report, built, NOT_QUICK)


def record_durations(report: Report) -> None:
    if built := prepare(report):
        run_suites(report, built.binary(SUITES))
    if not report.failures:
        long = sorted((test, round(seconds)) for (_, test), seconds in report.tests.items() if seconds >= LONG_SECONDS)
        (ROOT / "tests/durations.txt").write_text("".join(f"{seconds} {test}\n" for test, seconds in long))


def main() -> None:
    modes = {"all": run_all, "quick": run_quick, "durations": record_durations}
    if len(sys.argv) != 2 or sys.argv[1] not in modes:
        sys.exit(__doc__)
    report, began = Report(), time.monotonic()
    modes[sys.argv[1]](report)
    if report.failures:
        check_disk(report)
    if target := os.environ.get("CARGO_TARGET_DIR"):
        times = "".join(f"{seconds:.2f} {binary} {test}\n" for (binary, test), seconds in sorted(report.tests.items()))
        (Path(target) / "test-times.txt").write_text(times)
    echo(report.text(time.monotonic() - began))
    sys.exit(1 if report.failures else 0)


if __name__ == "__main__":
    main()
