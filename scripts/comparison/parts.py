"""The workloads. Each function measures one executable once, on a new cluster."""
import argparse
import json
import os
import subprocess
import sys
import tempfile
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path
from typing import Any

from bench_processes import Raftsman, Setup

from .figures import Figure, Run

SCRIPTS = Path(__file__).resolve().parent.parent
USAGE_ERROR = 2
# Arrays and Jobs run in this many rows of `bench age`. The first is a warm-up, which exceeds the limits of retirement.
ROWS = 4

CPU_PER_TASK = Figure("CPU per task", "ms", is_judged=True)
RATE = Figure("Rate", "tasks/s")
MEMORY = Figure("Server memory afterwards", "MB", is_judged=True)
STORED_PODS = Figure("Pods not yet retired", "")


class RunFailed(Exception):
    """The run has no figures."""


def measurements(command: list[str], count: int, keys: list[str], env: dict[str, str] | None = None) -> list[dict[str, Any]]:
    """Runs a benchmark, which must succeed and print `count` JSON objects that have numbers for all `keys`."""
    pipe = subprocess.PIPE
    with subprocess.Popen(command, env=env, cwd=SCRIPTS, stdin=subprocess.DEVNULL, stdout=pipe, stderr=pipe, text=True) as process:
        try:
            output, errors = process.communicate()
        except BaseException:
            # SIGKILL would leave its cluster running.
            process.terminate()
            process.communicate()
            raise
    if process.returncode != 0:
        raise RunFailed(f"{' '.join(command)} failed with code {process.returncode}:\n{errors[-4000:].rstrip()}")
    try:
        rows = [json.loads(line) for line in output.splitlines()]
    except json.JSONDecodeError:
        raise RunFailed(f"{' '.join(command)} printed invalid JSON:\n{output}") from None
    if len(rows) != count or not all(isinstance(row.get(key), int | float) for row in rows for key in keys):
        raise RunFailed(f"{' '.join(command)} did not print {count} measurements of {', '.join(keys)}:\n{output}")
    return rows


def bench_on(binary: str, options: argparse.Namespace, name: str) -> list[str]:
    return [options.generator, "bench", name, "--output=json", f"--server-binary={binary}", f"--agent-binary={binary}"]


def cost(tasks: int, cpu_seconds: float, seconds: float) -> Run:
    return {CPU_PER_TASK: 1e3 * cpu_seconds / tasks, RATE: tasks / seconds}


def age(binary: str, options: argparse.Namespace, row_size: int, flags: list[str]) -> Run:
    # With the default limits, retirement would not begin in so short a run. A release without retirement ignores the setting.
    retirement = f"--retirement=pods={max(1, row_size // 2)},jobs={row_size},min-age=0s"
    command = [*bench_on(binary, options, "age"), "--early-arrays=0", retirement, *flags]
    _warm_up, *rows = measurements(command, ROWS, ["tasks", "cpuSeconds", "seconds", "residentBytes", "storedPods"])
    tasks, cpu_seconds, seconds = (sum(row[key] for row in rows) for key in ["tasks", "cpuSeconds", "seconds"])
    return {**cost(tasks, cpu_seconds, seconds), MEMORY: rows[-1]["residentBytes"] / 1e6, STORED_PODS: rows[-1]["storedPods"]}


def arrays(binary: str, options: argparse.Namespace) -> Run:
    size = -(-options.tasks // ROWS)
    return age(binary, options, size, [f"--tasks={ROWS * size}", f"--array-size={size}", "--jobs=0"])


def jobs(binary: str, options: argparse.Namespace) -> Run:
    size = -(-options.jobs // ROWS)
    return age(binary, options, size, ["--tasks=0", f"--jobs={ROWS * size}", f"--jobs-per-row={size}"])


def backlog(binary: str, options: argparse.Namespace) -> Run:
    with tempfile.TemporaryDirectory() as directory, ExitStack() as stack:
        setup = Setup(argparse.Namespace(raftsman=options.generator, parallel=100), Path(directory), stack)
        cluster = Raftsman(setup, ("--runtime=simulated", "--nodes=20"), daemon=binary)
        command = [options.generator, "bench", "queue", "--output=json", "--keep", f"--jobs={options.backlog}", "--sizes=100"]
        # Otherwise most of the run is a wait for rate-limited writes.
        command.append("--settle=2")
        [row] = measurements(command, 1, ["jobs", "cpuSeconds", "drainSeconds"], cluster.env)
    return cost(row["jobs"], row["cpuSeconds"], row["drainSeconds"])


def containers(binary: str, options: argparse.Namespace) -> Run:
    module = [sys.executable, "-B", "-m", "comparison.containers"]
    command = [str(SCRIPTS / "netns.sh"), *module, binary, options.generator, str(options.containers)]
    [row] = measurements(command, 1, ["cpuSeconds", "seconds"])
    return cost(options.containers, row["cpuSeconds"], row["seconds"])


def nodes(binary: str, options: argparse.Namespace) -> Run:
    command = [*bench_on(binary, options, "nodes"), "--tasks=1", "--failover-nodes=0", f"--idle-seconds={options.idle_seconds}"]
    command.append(f"--nodes={','.join(map(str, options.nodes))}")
    if os.access("/dev/shm", os.W_OK):
        command.append("--agent-dir=/dev/shm")
    keys = ["nodes", "emptyResidentBytes", "idleResidentBytes", "idleCpuSeconds", "idleSeconds"]
    run: Run = {}
    for row in measurements(command, len(options.nodes), keys):
        count = row["nodes"]
        growth = row["idleResidentBytes"] - row["emptyResidentBytes"]
        run[Figure(f"Server memory per node, of {count:,}", "kB", is_judged=True)] = growth / count / 1e3
        run[Figure(f"Idle CPU with {count:,}", "% of a core")] = 100 * row["idleCpuSeconds"] / row["idleSeconds"]
    return run


PARTS: dict[str, Callable[[str, argparse.Namespace], Run]] = {
    "arrays": arrays,
    "jobs": jobs,
    "backlog": backlog,
    "containers": containers,
    "nodes": nodes,
}


def missing_from(release: str, part: str) -> str | None:
    """Returns what an old release lacks to run the part."""
    if part != "nodes":
        return None
    probe = subprocess.run([release, "bench", "agents", "--help"], capture_output=True, check=False)
    return "`bench agents`" if probe.returncode == USAGE_ERROR else None
