#!/usr/bin/env python3
"""Measures trivial Python calls on Raftsman's Jobs and warm workers, Dask distributed, Ray, HyperQueue and ProcessPoolExecutor.

Each run has a new process and a new, warmed-up cluster. It is timed from the submission until the caller has the results, and
every result is checked.

Run it through bench_python.sh, which provides the packages and a network namespace.
"""
import argparse
import json
import os
import statistics
import subprocess
import sys
import tempfile
import time
from collections import defaultdict
from collections.abc import Callable, Iterable
from concurrent import futures
from contextlib import ExitStack, suppress
from importlib import import_module
from pathlib import Path
from typing import Any, Protocol

from bench_processes import TIMEOUT, Setup, positive
from launcher import wait_until

CORES = len(os.sched_getaffinity(0))
SINGLE_CALLS = 50
PATH = f"{sys.prefix}/bin:/usr/sbin:/usr/bin:/sbin:/bin"
# Results by argument.
Results = dict[int, int]
Figures = dict[str, float]


def increment(number: int) -> int:
    return number + 1


class Clock:
    def __init__(self, limit: float) -> None:
        self.start = time.monotonic()
        self.deadline = self.start + limit
        self.cut_at: float | None = None

    def left(self) -> float:
        return max(0, self.deadline - time.monotonic())

    def cut(self) -> None:
        """Ends a run at its limit. Fetching the results that exist by now is not timed."""
        self.cut_at = time.monotonic()

    def wait(self, conditions: Iterable[Callable[[], bool]]) -> None:
        for holds in conditions:
            while not holds():
                if not self.left():
                    return self.cut()
                time.sleep(0.005)


class System(Protocol):
    def call(self, number: int) -> object:
        """Returns the result of one call."""

    def map(self, calls: int, chunksize: int | None, clock: Clock) -> Results:
        """Returns the results of the calls that finish in time."""


class Standard:
    """An executor of concurrent.futures. Results that are ready out of order at the limit do not count."""

    def __init__(self, pool: futures.Executor) -> None:
        self.pool = pool

    def call(self, number: int) -> object:
        return self.pool.submit(increment, number).result()

    def map(self, calls: int, chunksize: int | None, clock: Clock) -> Results:
        results: Results = {}
        batching: dict[str, Any] = {"chunksize": chunksize} if chunksize else {}
        try:
            results.update(enumerate(self.pool.map(increment, range(calls), timeout=clock.left(), **batching)))
        except futures.TimeoutError:
            clock.cut()
        return results


def executor(**options: object) -> futures.Executor:
    """The host's root filesystem stands in for uv's image, and a directory of wheels for the package index."""
    env = [f"PATH={PATH}", "UV_OFFLINE=1", f"UV_FIND_LINKS={sys.prefix}/wheels"]
    pool: futures.Executor = import_module("raftsman").Executor(flags=[f"--env={pair}" for pair in env], **options)
    return pool


class WarmWorkers(Standard):
    """Without a chunksize, each call is a `submit` of its own."""

    def __init__(self) -> None:
        super().__init__(executor(max_workers=CORES))
        wait_until("all workers", self.uses_all_workers, TIMEOUT)

    def uses_all_workers(self) -> bool:
        calls: list[Any] = [self.pool.submit(time.sleep, 0.1) for _ in range(CORES)]
        for call in calls:
            call.result(TIMEOUT)
        return len({(call.job, call.index) for call in calls}) == CORES

    def map(self, calls: int, chunksize: int | None, clock: Clock) -> Results:
        if chunksize:
            return super().map(calls, chunksize, clock)
        tasks = [self.pool.submit(increment, number) for number in range(calls) if clock.left()]
        if len(tasks) == calls:
            with suppress(futures.TimeoutError):
                return {number: task.result(clock.left()) for number, task in enumerate(tasks)}
        clock.cut()
        ready = [number for number, task in enumerate(tasks) if task.done()]
        return {number: tasks[number].result() for number in ready}


class Dask:
    def __init__(self) -> None:
        self.bag = import_module("dask.bag")
        self.client = import_module("distributed").Client(host="127.0.0.1", dashboard_address=None)

    def call(self, number: int) -> object:
        return self.client.submit(increment, number, pure=False).result()

    def map(self, calls: int, chunksize: int | None, clock: Clock) -> Results:
        if chunksize:
            tasks = self.client.compute(self.bag.from_sequence(range(calls), chunksize).map(increment).to_delayed())
        else:
            tasks = self.client.map(increment, range(calls))
        clock.wait(task.done for task in tasks)
        done: dict[int, Any] = self.client.gather({index: task for index, task in enumerate(tasks) if task.done()})
        if not chunksize:
            return done
        return {number: value for index, part in done.items() for number, value in enumerate(part, index * chunksize)}


class Ray:
    def __init__(self) -> None:
        # Without this file, Ray asks the clouds' metadata services where it runs, even with usage statistics turned off.
        (Path.home() / "ray_bootstrap_config.yaml").write_text("{}")
        self.ray = import_module("ray")
        self.ray.init(address="local", include_dashboard=False, num_cpus=CORES)
        self.remote = self.ray.remote(increment).remote
        self.pool: Any = None

    def call(self, number: int) -> object:
        return self.ray.get(self.remote(number))

    def map(self, calls: int, chunksize: int | None, clock: Clock) -> Results:
        if chunksize:
            self.pool = self.pool or import_module("ray.util.multiprocessing").Pool(CORES)
            # It has no partial results, so it runs to its end.
            return dict(enumerate(self.pool.map(increment, range(calls), chunksize)))
        tasks = [self.remote(number) for number in range(calls) if clock.left()]
        if len(tasks) == calls:
            with suppress(self.ray.exceptions.GetTimeoutError):
                return dict(enumerate(self.ray.get(tasks, timeout=clock.left())))
        clock.cut()
        ready = set(self.ray.wait(tasks, num_returns=len(tasks), timeout=0)[0])
        numbers = [number for number, task in enumerate(tasks) if task in ready]
        return dict(zip(numbers, self.ray.get([tasks[number] for number in numbers])))


def store(numbers: range, path: str) -> None:
    with open(f"{path}.new", "w") as file:
        file.write(" ".join(str(increment(number)) for number in numbers))
    os.rename(f"{path}.new", path)


class HyperQueue:
    """Its functions return nothing and it has no batching, so a task loops over its calls and writes a file."""

    # One job of 100,000 functions exceeds its limit on the size of a message.
    TASKS_PER_JOB = 10_000

    def __init__(self) -> None:
        cluster = import_module("hyperqueue.cluster")
        self.cluster = cluster.LocalCluster(os.getcwd(), cluster.WorkerConfig(cores=CORES))
        self.client = self.cluster.client()

    def call(self, number: int) -> object:
        return self.run(range(number, number + 1), 1, Clock(TIMEOUT))[0]

    def map(self, calls: int, chunksize: int | None, clock: Clock) -> Results:
        return self.run(range(calls), chunksize or 1, clock)

    def run(self, numbers: range, size: int, clock: Clock) -> Results:
        directory, firsts = tempfile.mkdtemp(), range(0, len(numbers), size)
        for start in range(0, len(firsts), self.TASKS_PER_JOB):
            job = import_module("hyperqueue").Job()
            for first in firsts[start : start + self.TASKS_PER_JOB]:
                job.function(store, args=(numbers[first : first + size], f"{directory}/{first}"), stdout=None, stderr=None)
            self.client.submit(job)
        # Its own wait_for_jobs would add up to a second.
        clock.wait(Path(directory, str(first)).exists for first in firsts)
        parts = {int(name): Path(directory, name).read_text().split() for name in os.listdir(directory) if name.isdigit()}
        return {index: int(value) for first, part in parts.items() for index, value in enumerate(part, first)}


SYSTEMS: dict[str, tuple[str, Callable[[], System]]] = {
    "raftsman": ("Raftsman, Jobs", lambda: Standard(executor())),
    "warm": ("Raftsman, warm workers", WarmWorkers),
    "dask": ("Dask distributed", Dask),
    "ray": ("Ray", Ray),
    "hyperqueue": ("HyperQueue", HyperQueue),
    "pool": ("`ProcessPoolExecutor`", lambda: Standard(futures.ProcessPoolExecutor(CORES))),
}
MODES = ["defaults", "batched", "scikit-learn"]
CASES = [(name, mode) for mode in MODES for name in SYSTEMS if mode != "scikit-learn" or name == "raftsman"]


def measure_calls(system: System, calls: int, chunksize: int | None, limit: float) -> Figures:
    system.map(2 * CORES, 1 if chunksize else None, Clock(TIMEOUT))
    singles = []
    for number in range(SINGLE_CALLS):
        start = time.monotonic()
        if system.call(number) != number + 1:
            sys.exit("a single call has a wrong result")
        singles.append(time.monotonic() - start)
    clock = Clock(limit)
    results = system.map(calls, chunksize, clock)
    seconds = (clock.cut_at or time.monotonic()) - clock.start
    if any(value != number + 1 for number, value in results.items()):
        sys.exit("a call has a wrong result")
    if clock.cut_at is None and sorted(results) != list(range(calls)):
        sys.exit(f"got {len(results)} results for {calls} calls")
    return {"rate": len(results) / seconds, "finished": len(results), "single": 1000 * statistics.median(singles)}


def import_scikit_learn() -> tuple[float, float]:
    started = time.time()
    import_module("sklearn.linear_model")
    return started, time.time()


def measure_start() -> Figures:
    Path("requirements.txt").write_text("scikit-learn\n")
    pool = executor(requirements="requirements.txt")
    pool.submit(import_scikit_learn).result()
    submitted = time.time()
    started, imported = pool.submit(import_scikit_learn).result()
    return {"started": started - submitted, "imported": imported - submitted}


def measure(options: argparse.Namespace, name: str, mode: str) -> None:
    if mode == "scikit-learn":
        figures = measure_start()
    else:
        system = SYSTEMS[name][1]()
        figures = measure_calls(system, options.calls, options.chunksize if mode == "batched" else None, options.limit)
    Path("figures.json").write_text(json.dumps(figures))
    # An orderly shutdown would wait for the calls that were cut off. The PID namespace ends all workers.
    os._exit(0)


def start_raftsman(setup: Setup, env: dict[str, str]) -> dict[str, str]:
    executable = setup.options.raftsman
    kubeconfig = setup.start_dev(executable, ["--pod-network=false", "--image-root=*=/"], env)
    source = Path(__file__).resolve().parents[1] / "python"
    env = {**env, "KUBECONFIG": str(kubeconfig), "RAFTSMAN_EXECUTABLE": executable, "PYTHONPATH": str(source)}
    setup.stack.callback(subprocess.run, [executable, "job", "cancel", "--all"], env=env, capture_output=True, timeout=TIMEOUT)
    return env


def run(options: argparse.Namespace, name: str, mode: str) -> Figures:
    with tempfile.TemporaryDirectory() as directory, ExitStack() as stack:
        env = {"PATH": PATH, "HOME": directory, "TMPDIR": directory, "TQDM_DISABLE": "1", "RAY_USAGE_STATS_ENABLED": "0"}
        # This keeps Ray on loopback.
        env["RAY_ENABLE_WINDOWS_OR_OSX_CLUSTER"] = "0"
        if name in ("raftsman", "warm"):
            env = start_raftsman(Setup(options, Path(directory), stack), env)
        # The shell is PID 1, because a worker whose parent has that PID may take itself for an orphan.
        command = ["unshare", "--pid", "--kill-child", "--mount-proc", "sh", "-c", '"$@"; exit $?', "sh"]
        command += [sys.executable, os.path.abspath(__file__), *sys.argv[1:], "--run", name, mode]
        ran = subprocess.run(command, env=env, cwd=directory, capture_output=True, text=True, timeout=options.limit + TIMEOUT)
        if ran.returncode != 0:
            sys.exit(f"{name} ({mode}) failed with code {ran.returncode}:\n{ran.stderr[-4000:]}")
        figures: Figures = json.loads(Path(directory, "figures.json").read_text())
        return figures


def spread(values: list[float], unit: str) -> str:
    if not values:
        return "not run"
    middle = statistics.median(values)
    style = ",.0f" if middle >= 10 else ".2f"
    return f"{middle:{style}}{unit} ({min(values):{style}}–{max(values):{style}})"


def report(options: argparse.Namespace, runs: dict[tuple[str, str], list[Figures]]) -> None:
    def rate(name: str, mode: str) -> str:
        cut = sum(figures["finished"] < options.calls for figures in runs[name, mode])
        mark = f", {cut} of {options.rounds} runs cut short at {options.limit} s" if cut else ""
        return spread([figures["rate"] for figures in runs[name, mode]], "/s") + mark

    def compare(name: str, peer: str, mode: str, figure: str) -> str | None:
        """The ratio of two systems' figures in each round. None unless both have that figure."""
        pairs = [(ours[figure], theirs[figure]) for ours, theirs in zip(runs[name, mode], runs[peer, mode])]
        if not pairs or not all(theirs for _, theirs in pairs):
            return None
        return spread([ours / theirs for ours, theirs in pairs], "")

    print(f"| System | {options.calls:,} calls, defaults | In batches of {options.chunksize:,} | One call |\n|---|---|---|---|")
    for name in options.systems:
        single = spread([figures["single"] for figures in runs[name, "defaults"] or runs[name, "batched"]], " ms")
        print(f"| {SYSTEMS[name][0]} | {rate(name, 'defaults')} | {rate(name, 'batched')} | {single} |")
    print()
    for name in options.systems:
        if name != "raftsman" and (ratio := compare("raftsman", name, "defaults", "rate")):
            print(f"With defaults, Jobs have {ratio} times the rate of {SYSTEMS[name][0]}.")
    if ratio := compare("warm", "dask", "defaults", "single") or compare("warm", "dask", "batched", "single"):
        print(f"One call on warm workers takes {ratio} times as long as on Dask. The target is at most 0.5.")
    if ratio := compare("warm", "ray", "defaults", "rate"):
        print(f"Separate `submit` calls on warm workers have {ratio} times the rate of Ray. The target is at least 2.")
    if ratio := compare("warm", "ray", "batched", "rate"):
        print(f"Batches on warm workers have {ratio} times the rate of Ray. The target is at least 1.")
    if starts := runs["raftsman", "scikit-learn"]:
        started, imported = (spread([figures[key] for figures in starts], " s") for key in ("started", "imported"))
        print(f"With a warm cache, a function that needs scikit-learn starts after {started}, and has imported it after {imported}.")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("raftsman", help="the executable")
    parser.add_argument("--systems", nargs="+", choices=SYSTEMS, default=list(SYSTEMS))
    parser.add_argument("--modes", nargs="+", choices=MODES, default=MODES, help="only Raftsman's Jobs run scikit-learn")
    skippable = [":".join(case) for case in CASES]
    parser.add_argument("--skip", nargs="+", choices=skippable, default=[], metavar="SYSTEM:MODE", help="runs to leave out")
    parser.add_argument("--calls", type=positive, default=100_000, help="calls in a run (default: 100000)")
    parser.add_argument("--chunksize", type=positive, default=10_000, help="calls in a batch (default: 10000)")
    parser.add_argument("--limit", type=positive, default=180, help="seconds after which a run is cut short (default: 180)")
    parser.add_argument("--rounds", type=positive, default=3, help="runs of each system, in turn (default: 3)")
    parser.add_argument("--run", nargs=2, help=argparse.SUPPRESS)
    options = parser.parse_args()
    if Path("/proc/net/route").read_text().splitlines()[1:]:
        sys.exit("this script needs a network namespace without routes: run it through bench_python.sh")
    if options.run:
        return measure(options, *options.run)
    runs: dict[tuple[str, str], list[Figures]] = defaultdict(list)
    selected = [(name, mode) for mode in options.modes for name in options.systems]
    cases = [case for case in selected if case in CASES and ":".join(case) not in options.skip]
    for case in cases * options.rounds:
        runs[case].append(run(options, *case))
        print(*case, {key: round(value, 2) for key, value in runs[case][-1].items()}, file=sys.stderr)
    report(options, runs)


if __name__ == "__main__":
    main()
