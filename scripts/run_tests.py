#!/usr/bin/env python3
"""Builds and runs the tests. Ends with every failure, the time of each phase, the ten slowest tests, and what was left out.

    run_tests.py all          `make test`
    run_tests.py quick        `make test-quick`: the unit and component tests that need no root, Go, Docker or browser
    run_tests.py end-to-end   `make test-failover`: the suites and the simulation
    run_tests.py durations    `make durations`: runs the suites, and rewrites tests/durations.txt

Run it through make, which sets the environment.
"""

import argparse
import os
import resource
import shutil
import subprocess
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from runner.report import ROOT, SUITES, Binary, Build, Report, echo
from runner.selection import Selection, parse_rules

NEEDS = ROOT / "scripts/needs.sh"
# The scripts that install tools into the cache, and what each needs.
TOOLS = {
    "python.sh": {"venv"},
    "promtool.sh": {"promtool"},
    "console.sh install": {"venv"},
    "site.sh install": {"venv"},
    "compose.sh version": {"root", "compose"},
    "peers.sh": {"go"},
}
SCENARIOS = "scenarios/scenarios"
# The first seed runs twice, to compare its traces. In seed 7, the nodes' server stays cut
# off from its peers. Two stress queues, and the last repairs a pipeline.
SEEDS = ["run", "--from=1", "--count=2", "--twice=1", "--also=7,1000003,1000076,2000001"]
DECISION_SEEDS = [["run", "--from=1", "--count=3", "--twice"], ["run", "--from=4", "--count=37"]]
# A simulation's result does not depend on load, so it runs in the time that other tests leave idle. Only its limits count real
# time: the one for a whole run is raised, and a lower priority could trip the watchdog for a single step.
IN_BACKGROUND = ["nice", "-n10", "env", f"RAFTSMAN_SIM_MINUTES={os.environ.get('RAFTSMAN_SIM_MINUTES', '40')}"]
# Shorter tests are not listed in tests/durations.txt.
LONG_SECONDS = 30


def ask_needs(*arguments: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run([NEEDS, *arguments], capture_output=True, text=True, check=arguments[0] == "--missing")


def prepare(report: Report) -> Build | None:
    """Builds the executables and the suites, and meanwhile installs the tools that they use."""
    if not report.step("needs.sh test", [NEEDS, "test"]):
        return None
    missing = report.selection.missing
    missing.update(ask_needs("--missing", "test").stdout.split())
    missing.update(ask_needs("--missing", "programs", *report.selection.listed_needs()).stdout.split())
    if missing:
        echo(f"Tests that need one of these are left out: {', '.join(sorted(missing))}\n")

    def install() -> bool:
        return all(report.install(tool) for tool, needs in TOOLS.items() if not needs & missing)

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


def run_units(report: Report, built: Build) -> None:
    # Size stands in for duration.
    binaries = sorted(built.binaries, key=lambda binary: -binary.path.stat().st_size)
    with ThreadPoolExecutor(max(2, (os.cpu_count() or 1) // 2)) as pool:
        list(pool.map(lambda binary: report.test(binary, 4), binaries))


def run_docker_suite(report: Report, suites: Binary) -> None:
    # Apart from the others, because its six daemons share the CPU weight of one cgroup.
    report.test(suites, 4, ["docker::"], "the Docker suite")


def run_suites(report: Report, suites: Binary) -> None:
    # More threads than tests: all queue for a turn at once, so that the longest can start first.
    report.test(suites, 2000, ["--skip=docker::"], "the suites")


def run_simulations(report: Report, scenarios: Binary) -> None:
    # A simulation keeps exactly one CPU busy.
    report.test(scenarios, len(os.sched_getaffinity(0)), phase="the scenarios", prefix=IN_BACKGROUND)
    report.check("the simulation's fixed seeds", [*IN_BACKGROUND, scenarios.path.parent.with_name("sim-seeds"), *SEEDS])
    decisions = scenarios.path.parent.with_name("sim-decisions")
    for seeds in DECISION_SEEDS:
        report.check(f"the decision simulator's fixed seeds {seeds[1]}", [*IN_BACKGROUND, decisions, *seeds])


def run_all(report: Report) -> None:
    if not (built := prepare(report)):
        return
    check_demo_build(report, built)
    suites = built.binary(SUITES)
    with ThreadPoolExecutor(1) as background:
        compiled = background.submit(report.build, "build the unit tests", "--tests", niceness=19)
        run_docker_suite(report, suites)
        simulated = background.submit(run_simulations, report, built.binary(SCENARIOS))
        run_suites(report, suites)
        if units := compiled.result():
            run_units(report, units)
        report.check("the console's unit tests", [ROOT / "scripts/console.sh", "unit"])
        report.check("the manual in a browser", [ROOT / "scripts/site.sh", "test"])
        report.check("the tests of the scripts", [sys.executable, "-B", "-m", "unittest", "discover", "-q", "-s", "scripts/tests"])
        python = Path(os.environ["RAFTSMAN_CACHE"], "python/bin/python")
        report.check("the Python package's unit tests", [python, "-m", "pytest", "python/tests"])
        simulated.result()
    if units:
        report.failures += [("tests/needs.txt", problem) for problem in report.selection.unmatched_rules()]


def run_end_to_end(report: Report) -> None:
    if built := prepare(report):
        run_docker_suite(report, built.binary(SUITES))
        run_suites(report, built.binary(SUITES))
        run_simulations(report, built.binary(SCENARIOS))


def run_quick(report: Report) -> None:
    report.selection.without_needs = True
    if built := report.build("build the unit tests", "--tests"):
        run_units(report, built)


def record_durations(report: Report) -> None:
    if built := prepare(report):
        run_suites(report, built.binary(SUITES))
    if report.selection.left_out:
        report.failures.append(("tests/durations.txt", "is unchanged, because tests were left out"))
    if not report.failures:
        long = sorted((test, round(seconds)) for (_, test), seconds in report.tests.items() if seconds >= LONG_SECONDS)
        (ROOT / "tests/durations.txt").write_text("".join(f"{seconds} {test}\n" for test, seconds in long))


def adjust_login_defaults() -> None:
    """A login allows 1,024 open files, which the suites share, and `su` leaves /usr/sbin out of the PATH."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (max(soft, min(hard, 65536)), hard))
    os.environ["PATH"] += ":/usr/sbin:/sbin"
    os.umask(0o022)
    # The tests of the Makefile must not inherit this run's arguments.
    for name in ["MAKEFLAGS", "MFLAGS", "MAKELEVEL", "ONLY", "RESUME"]:
        os.environ.pop(name, None)


def main() -> None:
    modes = {"all": run_all, "quick": run_quick, "end-to-end": run_end_to_end, "durations": record_durations}
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("mode", choices=modes)
    parser.add_argument("--only", action="append", default=[], help="run the tests whose executable or name contains this")
    parser.add_argument("--resume", action="store_true", help="skip the tests that have passed since the last whole run began")
    arguments = parser.parse_args()
    adjust_login_defaults()

    target = Path(os.environ.get("CARGO_TARGET_DIR", ROOT / "target"))
    target.mkdir(parents=True, exist_ok=True)
    selection = Selection(parse_rules((ROOT / "tests/needs.txt").read_text()), arguments.only)
    # Debugging a few tests must not make `--resume` forget the whole run before it.
    if arguments.resume or (arguments.mode == "all" and not arguments.only):
        selection.open_journal(target / "test-passed.txt", arguments.resume)
    report = Report(selection)
    began = time.monotonic()
    modes[arguments.mode](report)
    if report.failures:
        check_disk(report)
    else:
        report.failures += [(problem, "") for problem in selection.problems(os.environ.get("CI") == "true")]

    times = "".join(f"{seconds:.2f} {binary} {test}\n" for (binary, test), seconds in sorted(report.tests.items()))
    (target / "test-times.txt").write_text(times)
    listing = target / "test-left-out.txt"
    listing.write_text("".join(f"{need} {test}\n" for test, need in sorted(selection.left_out.items())))
    remedy = f"{listing} lists them.\n{ask_needs('--advise', 'test').stderr}" if selection.left_out else ""
    echo(report.text(time.monotonic() - began, remedy))
    sys.exit(1 if report.failures else 0)


if __name__ == "__main__":
    main()
