#!/usr/bin/env python3
"""Builds and runs the tests. Ends with every failure, the time of each phase, the ten slowest tests, and what was left out.

    run_tests.py test         `make test`: every test that tests/long.txt does not list
    run_tests.py test-long    `make test-long`: those that it lists
    run_tests.py end-to-end   `make test-failover`: the suites and the simulation, of both
    run_tests.py durations    `make durations`: rewrites tests/long.txt and tests/durations.txt from the last times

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
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import checkout_times
from runner import durations
from runner.report import ROOT, SCENARIOS, STEP, SUITES, Binary, Build, Report, echo
from runner.selection import Group, Selection, Tier, content_lines, parse_groups

NEEDS = ROOT / "scripts/needs.sh"
LONG_TIER = ROOT / "tests/long.txt"
# The scripts that install tools into the cache, and what each needs.
TOOLS = {
    "python.sh": {"venv"},
    "console.sh install": {"venv"},
    "site.sh install": {"venv"},
    "peers.sh kubectl grpcurl etcd etcdctl porcupine": {"go"},
}
LONG_TIER_TOOLS = {
    "promtool.sh": {"promtool"},
    "compose.sh version": {"root", "compose"},
    "peers.sh benchmark nvidia-cdi-hook": {"go"},
}
# In a heading of tests/sizes.txt, this selects the executable of `make build`.
RELEASE = "release"
# What `make test-long` optimizes. Only a whole run repays that build.
OPTIMIZED_PROFILE = "sim"
OPTIMIZED = ["raftsman", "sim-kernel", "sim-decisions"]
# The first seed runs twice, to compare its traces. In seed 7, the nodes' server stays cut
# off from its peers. Two stress queues, and the last repairs a pipeline.
SEEDS = ["run", "--from=1", "--count=2", "--twice=1", "--also=7,1000003,1000076,2000001"]
DECISION_SEEDS = [["run", "--from=1", "--count=3", "--twice"], ["run", "--from=4", "--count=37"]]
# A simulation's result does not depend on load, so it runs in the time that other tests leave idle. Only its limits count real
# time: the one for a whole run is raised, and a lower priority could trip the watchdog for a single step.
IN_BACKGROUND = ["nice", "-n10", "env", f"RAFTSMAN_SIM_MINUTES={os.environ.get('RAFTSMAN_SIM_MINUTES', '40')}"]


def ask_needs(*arguments: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run([NEEDS, *arguments], capture_output=True, text=True, check=arguments[0] == "--missing")


def task_of(selection: Selection) -> str:
    """The task of needs.sh. That of the long tier includes the other."""
    return (selection.tier or Tier.LONG).value


def prepare(report: Report) -> Build | None:
    """Builds the executables and the suites, and meanwhile installs the tools that they use."""
    task = task_of(report.selection)
    if not report.step(f"needs.sh {task}", [NEEDS, task]):
        return None
    missing = report.selection.missing
    missing.update(ask_needs("--missing", task).stdout.split())
    if missing:
        echo(f"Tests that need one of these are left out: {', '.join(sorted(missing))}\n")
    missing.update(ask_needs("--missing", "programs", *report.selection.listed_needs()).stdout.split())
    tools = TOOLS if report.selection.tier is Tier.SHORT else TOOLS | LONG_TIER_TOOLS

    def install() -> bool:
        return all(report.install(tool) for tool, needs in tools.items() if not needs & missing)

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


def run_simulations(report: Report, scenarios: Binary, optimized: Path | None = None) -> None:
    prefix = [*IN_BACKGROUND, f"RAFTSMAN_BIN={optimized}"] if optimized else IN_BACKGROUND
    # A simulation keeps exactly one CPU busy.
    report.test(scenarios, len(os.sched_getaffinity(0)), phase="the scenarios", prefix=prefix)
    report.check("the simulation's fixed seeds", [*prefix, scenarios.path.parent.with_name("sim-seeds"), *SEEDS])
    decisions = (optimized or scenarios.path.parents[1]) / "sim-decisions"
    for seeds in DECISION_SEEDS:
        report.check(f"the decision simulator's fixed seeds {seeds[1]}", [*IN_BACKGROUND, decisions, *seeds])


def run_other_languages(report: Report) -> None:
    report.check("the console's unit tests", [ROOT / "scripts/console.sh", "unit"])
    report.check("the manual in a browser", [ROOT / "scripts/site.sh", "test"])
    report.check("the tests of the scripts", [sys.executable, "-B", "-m", "unittest", "discover", "-q", "-s", "scripts/tests"])
    python = Path(os.environ["RAFTSMAN_CACHE"], "python/bin/python")
    report.check("the Python package's unit tests", [python, "-m", "pytest", "python/tests"])


def read_long_forms() -> list[Group]:
    return parse_groups((ROOT / "tests/sizes.txt").read_text())


def check_list(report: Report, file: str, groups: Sequence[Group]) -> None:
    report.failures += [(file, problem) for problem in report.selection.unmatched(groups)]


def run_with_units(report: Report) -> None:
    if not (built := prepare(report)):
        return
    check_demo_build(report, built)
    suites = built.binary(SUITES)
    with ThreadPoolExecutor(1) as background:
        compiled = background.submit(report.build, "build the unit tests", "--tests", niceness=19)
        run_docker_suite(report, suites)
        simulated = background.submit(run_simulations, report, built.binary(SCENARIOS))
        run_suites(report, suites)
        # These need no compiler, which may still be at work.
        run_other_languages(report)
        if units := compiled.result():
            run_units(report, units)
        simulated.result()
    check_list(report, "tests/long.txt", [report.selection.long])
    check_list(report, "tests/sizes.txt", read_long_forms())
    if units:
        check_list(report, "tests/needs.txt", report.selection.needs)


def build_optimized(report: Report) -> Path | None:
    """Returns the directory of the executables; None if the run is too short to repay them, has its own, or the build fails."""
    if report.selection.tier is not Tier.LONG or "RAFTSMAN_BIN" in os.environ:
        return None
    targets = [f"--profile={OPTIMIZED_PROFILE}", *(f"--bin={name}" for name in OPTIMIZED)]
    built = report.build("build the optimized executables", *targets, niceness=19)
    return target_directory() / OPTIMIZED_PROFILE if built else None


def run_without_units(report: Report) -> None:
    if not (built := prepare(report)):
        return
    with ThreadPoolExecutor(1) as background:
        compiled = background.submit(build_optimized, report)
        simulated = background.submit(lambda: run_simulations(report, built.binary(SCENARIOS), compiled.result()))
        # It mostly waits, so it runs beside those two, on the unoptimized executable.
        run_docker_suite(report, built.binary(SUITES))
        if optimized := compiled.result():
            os.environ["RAFTSMAN_BIN"] = str(optimized)
        run_suites(report, built.binary(SUITES))
        run_other_languages(report)
        simulated.result()
    check_list(report, "tests/long.txt", [report.selection.long])


def run_long_forms(report: Report) -> None:
    if built := prepare(report):
        for form in read_long_forms():
            run_long_form(report, built, form)
        check_list(report, "tests/sizes.txt", read_long_forms())


def run_long_form(report: Report, built: Build, form: Group) -> None:
    """Runs alone, because it may take the whole machine."""
    report.selection.within = form
    sizes = dict(word.split("=", 1) for word in form.heading if word != RELEASE)
    for binary, threads in [(built.binary(SUITES), 2000), (built.binary(SCENARIOS), len(os.sched_getaffinity(0)))]:
        if not report.selection.choose(binary.name, report.list_tests(binary, [])):
            continue
        if RELEASE in form.heading and "RAFTSMAN_BIN" not in os.environ:
            if not report.step("make build", ["make", "build"]):
                return
            sizes["RAFTSMAN_BIN"] = str(target_directory() / "release")
        report.sizes = sizes
        report.test(binary, threads, phase=f"{binary.name} [{' '.join(form.heading)}]")


def target_directory() -> Path:
    return Path(os.environ.get("CARGO_TARGET_DIR", ROOT / "target")).absolute()


def read_long_tier() -> Group:
    lines = content_lines(LONG_TIER.read_text())
    for line in lines:
        # `make test-long` does not build the unit tests, so one that is listed would never run.
        if not line.removeprefix("!").startswith((f"{SUITES} ", f"{SCENARIOS} ", f"{STEP} ")):
            sys.exit(f'tests/long.txt: "{line}" must start with {SUITES}, {SCENARIOS} or {STEP}')
    return Group(lines=lines)


def record_durations() -> None:
    times = durations.read_times(target_directory() / "test-times.txt")
    long = read_long_tier()
    if {long.has(f"{binary} {test}") for binary, test in times} != {False, True}:
        sys.exit("no times are recorded; run `make test` and `make test-long` first")
    comparable = durations.unoptimized(long, times)
    LONG_TIER.write_text(durations.long_tier(LONG_TIER.read_text(), comparable))
    (ROOT / "tests/durations.txt").write_text(durations.early_starts(comparable))
    echo(durations.totals(read_long_tier(), times))


def keep_times(report: Report, path: Path) -> None:
    """Adds to the times of earlier runs, so that the file has both tiers."""
    earlier = {test: seconds for test, seconds in durations.read_times(path).items() if not report.selection.is_gone(*test)}
    durations.write_times(path, earlier | report.tests)


def adjust_login_defaults() -> None:
    """A login allows 1,024 open files, which the suites share, and `su` leaves /usr/sbin out of the PATH."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (max(soft, min(hard, 65536)), hard))
    os.environ["PATH"] += ":/usr/sbin:/sbin"
    os.umask(0o022)
    # The tests of the Makefile must not inherit this run's arguments.
    for name in ["MAKEFLAGS", "MFLAGS", "MAKELEVEL", "ONLY", "RESUME", "SIZE"]:
        os.environ.pop(name, None)


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("mode", choices=["test", "test-long", "end-to-end", "durations"])
    parser.add_argument("--only", action="append", default=[], help="run the tests of either tier whose executable or name contains this")
    parser.add_argument("--resume", action="store_true", help="skip the tests that have passed since the tier's last whole run began")
    parser.add_argument("--size", choices=["long"], help="run the long forms of tests/sizes.txt")
    arguments = parser.parse_args()
    if arguments.size and arguments.resume:
        parser.error("long forms cannot be resumed; select them with ONLY")
    return arguments


def main() -> None:
    arguments = parse_arguments()
    if arguments.mode == "durations":
        record_durations()
        return
    adjust_login_defaults()

    target = target_directory()
    target.mkdir(parents=True, exist_ok=True)
    selection = Selection(parse_groups((ROOT / "tests/needs.txt").read_text()), arguments.only, long=read_long_tier())
    if not (arguments.only or arguments.size or arguments.mode == "end-to-end"):
        selection.tier = Tier(arguments.mode)
    # Debugging a few tests must not make `--resume` forget the whole run before it.
    if arguments.resume or selection.tier:
        selection.open_journal(target / "test-passed.txt", arguments.resume)
    report = Report(selection)
    began = time.monotonic()
    if arguments.size:
        run_long_forms(report)
    elif arguments.mode == "end-to-end" or selection.tier is Tier.LONG:
        run_without_units(report)
    else:
        run_with_units(report)
    if report.failures:
        check_disk(report)
    else:
        report.failures += [(problem, "") for problem in selection.problems(os.environ.get("CI") == "true")]

    if not arguments.size:
        keep_times(report, target / "test-times.txt")
    checkout_times.record(ROOT, target)
    listing = target / "test-left-out.txt"
    listing.write_text("".join(f"{need} {test}\n" for test, need in sorted(selection.left_out.items())))
    remedy = f"{listing} lists them.\n{ask_needs('--advise', task_of(selection)).stderr}" if selection.left_out else ""
    echo(report.text(time.monotonic() - began, remedy))
    sys.exit(1 if report.failures else 0)


if __name__ == "__main__":
    main()
