"""Gives the scripts here the pool that TEST_POOL describes. As a program, it runs one of them as a notebook would."""

import concurrent.futures
import json
import linecache
import multiprocessing
import os
import sys
import types


def make_pool(**options):
    executor_options = json.loads(os.environ["TEST_POOL"])
    if executor_options is None:
        return concurrent.futures.ProcessPoolExecutor(2, multiprocessing.get_context("spawn"), **options)
    import raftsman

    # A few calls then share a task, as they otherwise do from 1,001 on.
    raftsman._payload.DEFAULT_TASKS_MAX = 1
    return raftsman.Executor(**executor_options, **options)


def run_cells(path):
    with open(path) as file:
        cells = file.read().split("# %%\n")
    main = sys.modules["__main__"] = types.ModuleType("__main__")
    for number, cell in enumerate(cells):
        name = f"/tmp/ipykernel_{os.getpid()}/{number}.py"
        linecache.cache[name] = (len(cell), None, cell.splitlines(keepends=True), name)
        exec(compile(cell, name, "exec"), vars(main))


if __name__ == "__main__":
    run_cells(sys.argv[1])
