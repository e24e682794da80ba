#!/usr/bin/env python3
"""Tests that an interrupted Job ends like an undisturbed one, for every shape of work and every interruption. Needs root.

Each cell starts its own cluster with real containers. It compares the downloaded bytes with those of an undisturbed run, and the steps
that ran twice with those that the interruption may cost. The cells of the executor need cloudpickle, and partitions nft.
"""

import argparse
import importlib.util
import os
import sys
import textwrap
import time
import traceback
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from fnmatch import fnmatchcase
from pathlib import Path

import isolation
import results
from cluster import SHORT_TOLERATION, Cluster, Failure, require
from interruptions import INTERRUPTIONS, NEED_SHORT_TOLERATION, Run, refused_checkpoint_exit
from program import STEPS
from shapes import SHAPES
from volume import Volume

# A cell names the way in which the program saves (see program.py), or says that the product refuses the pair.
# Each row has every way that can save the work. A dash leaves out a variant that does not apply to the shape.
TABLE = """
                       task        sweep       gang        gang-rank0  map         pipeline
preemption             usr1        exit        sigterm     usr1        sigterm     periodic
drain                  sigterm     periodic    usr1        exit        usr1        sigterm
drain-finished-rank    -           -           periodic    sigterm     -           -
drain-without-retry    periodic    sigterm     every-step  -           -           periodic
suspension             exit        usr1        periodic    sigterm     periodic    usr1
queue-limit            periodic    sigterm     exit        usr1        sigterm     usr1
task-timeout           exit        usr1        sigterm     exit        periodic    sigterm
timeout                sigterm     periodic    usr1        periodic    usr1        exit
checkpoint-exit        exit        periodic    periodic    exit        refused     exit
crash                  periodic    exit        sigterm     exit        sigterm     usr1
crash-of-rank-1        -           -           exit        periodic    -           -
lost-node              every-step  in-place    periodic    every-step  periodic    in-place
outage                 sigterm     every-step  in-place    usr1        periodic    periodic
partition              periodic    every-step  every-step  in-place    -           periodic
killed-while-saving    in-place    in-place    in-place    in-place    -           in-place
failure                exit        periodic    periodic    periodic    periodic    exit
stall                  sigterm     periodic    sigterm     periodic    periodic    sigterm
out-of-memory          exit        periodic    sigterm     periodic    periodic    periodic
full-quota             sigterm     usr1        exit        sigterm     periodic    periodic
restore                exit        sigterm     exit        periodic    sigterm     usr1
restore-after-success  -           -           -           -           -           exit
"""
CELL_TIMEOUT = 600


@dataclass(frozen=True)
class Cell:
    shape: str
    interruption: str
    way: str

    def __str__(self) -> str:
        return f"{self.shape}/{self.interruption}/{self.way}"

    def matches(self, pattern: str) -> bool:
        return fnmatchcase(str(self), pattern) or fnmatchcase(str(self), f"{pattern}/*")


def all_cells() -> list[Cell]:
    shapes, *rows = (line.split() for line in TABLE.strip().splitlines())
    assert shapes == list(SHAPES) and [row[0] for row in rows] == list(INTERRUPTIONS)
    return [Cell(shape, row[0], way) for row in rows for shape, way in zip(shapes, row[1:], strict=True) if way != "-"]


def check(cell: Cell, cluster: Cluster, volume: Volume) -> None:
    run = Run(cluster, volume, SHAPES[cell.shape], cell.way)
    if cell.way == "refused":
        refused_checkpoint_exit(run)
        return
    INTERRUPTIONS[cell.interruption](run)
    run.wait("the Job to complete", lambda: cluster.condition(run.work.job, "Complete"))
    problems = run.work.problems(run.work.undisturbed_results())
    for task in range(run.shape.tasks):
        problems += results.wrong_steps(volume, task, STEPS, run.may_repeat.get(task, ()))
        problems += results.overlaps(volume, task)
    has_restarted = len(volume.entries("start")) > run.shape.tasks
    if has_restarted != run.must_restart:
        problems.append("a task started again" if has_restarted else "no task started again")
    require(not problems, "; ".join(problems))


def run_inside(cell: Cell, binary: Path) -> int:
    volume = Volume(Path.cwd() / "volume")
    server_flags = SHORT_TOLERATION if cell.interruption in NEED_SHORT_TOLERATION else ()
    cluster = Cluster(binary, SHAPES[cell.shape].tasks, server_flags=server_flags)
    try:
        check(cell, cluster, volume)
    except Exception as error:
        print(error if isinstance(error, Failure) else traceback.format_exc())
        print(volume.diagnostics())
        print(cluster.diagnostics())
        return 1
    return 0


def run_isolated(cell: Cell, binary: Path, keep: bool) -> bool:
    began = time.monotonic()
    outcome = isolation.run(__file__, [f"--binary={binary}", str(cell)], CELL_TIMEOUT, keep)
    line = f"{'ok' if outcome.passed else 'FAILED':6} {cell!s:42} {time.monotonic() - began:4.0f} s\n"
    details = textwrap.indent(outcome.output, "    ") if keep or not outcome.passed else ""
    print(line + details, end="", flush=True)
    return outcome.passed


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--binary", metavar="PATH", help="the raftsman executable (default: the one in PATH)")
    parser.add_argument("--jobs", metavar="N", type=int, default=2, help="how many cells run at once (default: 2)")
    parser.add_argument("--list", action="store_true", help="print the cells, and run none")
    parser.add_argument("--keep", action="store_true", help="keep each cell's directory, with the logs of its server and agents")
    parser.add_argument("--inside", action="store_true", help=argparse.SUPPRESS)
    parser.add_argument("patterns", metavar="CELL_PATTERN", nargs="*", help="SHAPE[/INTERRUPTION[/WAY]], such as gang or '*/drain'")
    arguments = parser.parse_args()
    if arguments.jobs < 1:
        parser.error("--jobs must be at least 1")
    cells = all_cells()
    for pattern in arguments.patterns:
        if not any(cell.matches(pattern) for cell in cells):
            parser.error(f"no cell matches {pattern}; see --list")
    cells = [cell for cell in cells if any(map(cell.matches, arguments.patterns or ["*"]))]
    if arguments.list:
        print(*cells, sep="\n")
        return 0
    binary = isolation.find_binary(arguments.binary)
    if arguments.inside:
        isolation.require_isolated()
        # A normal exit would wait for the executor's threads.
        os._exit(run_inside(cells[0], binary))
    if any(cell.shape == "map" for cell in cells) and not importlib.util.find_spec("cloudpickle"):
        sys.exit(f"needed: cloudpickle for {sys.executable}")

    isolation.exit_on_signals()
    pool = ThreadPoolExecutor(arguments.jobs)
    try:
        passed = list(pool.map(lambda cell: run_isolated(cell, binary, arguments.keep), cells))
    finally:
        pool.shutdown(cancel_futures=True)
    failed = [str(cell) for cell, has_passed in zip(cells, passed, strict=True) if not has_passed]
    print(f"{len(cells) - len(failed)} of {len(cells)} cells passed" + (f"; failed: {' '.join(failed)}" if failed else ""))
    return 1 if failed else 0


if __name__ == "__main__":
    sys.exit(main())
