"""One run of real containers, with the tasks of bench_processes.py. It needs the namespace of netns.sh, and prints a JSON object."""
import argparse
import json
import signal
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path

from bench_processes import Raftsman, Setup, tasks_of

from .task_clock import TaskClock

# The daemons are idle when they use less than this share of a core, for this many seconds.
IDLE_LOAD = 0.2
IDLE_SECONDS = 0.5
IDLE_TIMEOUT = 60


def when_idle(clock: TaskClock) -> float:
    """Returns the CPU time. Logs are archived and files are removed after a task has finished, which is part of its cost."""
    deadline = time.monotonic() + IDLE_TIMEOUT
    while time.monotonic() < deadline:
        before = clock.seconds()
        time.sleep(IDLE_SECONDS)
        after = clock.seconds()
        if after - before < IDLE_LOAD * IDLE_SECONDS:
            return after
    sys.exit(f"the daemons were still busy {IDLE_TIMEOUT} s after the last task")


def run_array(system: Raftsman, tasks: int) -> float:
    """Returns the seconds until the last task ran."""
    with tasks_of(system, tasks) as (script, times):
        system.array(script, tasks)
    return times[-1]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("daemon", help="the executable that is measured")
    parser.add_argument("raftsman", help="the executable that submits the Jobs")
    parser.add_argument("tasks", type=int)
    parser.add_argument("--parallel", type=int, default=100)
    options = parser.parse_args()
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(130))
    with tempfile.TemporaryDirectory() as directory, ExitStack() as stack, ThreadPoolExecutor(1) as starter:
        # The clock belongs to the thread that starts the daemon, so it counts neither this thread nor the client commands.
        clock = starter.submit(TaskClock).result()
        system = starter.submit(Raftsman, Setup(options, Path(directory), stack), daemon=options.daemon).result()
        run_array(system, 1)
        before = when_idle(clock)
        seconds = run_array(system, options.tasks)
        cpu = when_idle(clock) - before
    print(json.dumps({"seconds": seconds, "cpuSeconds": cpu}))


if __name__ == "__main__":
    main()
