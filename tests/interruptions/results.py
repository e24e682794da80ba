"""Compares what a Job has produced with an undisturbed run."""

import re
from collections.abc import Collection
from itertools import groupby
from pathlib import Path

from cluster import Cluster, require
from volume import Volume

Files = dict[str, bytes]


def read_tree(directory: Path) -> Files:
    """Leaves out what the product adds to a download."""
    names = (path.relative_to(directory) for path in directory.rglob("*") if path.is_file())
    return {
        str(name): (directory / name).read_bytes()
        for name in names
        if str(name) != "tasks.csv" and not any(part.startswith(".raftsman") for part in name.parts)
    }


def download(cluster: Cluster, job: str) -> Files:
    """Also requires that the product warns of nothing."""
    directory = cluster.directory / f"download-{job}"
    output = cluster.cli("job", "download", job, directory) + cluster.cli("job", "why", job)
    warnings = re.findall(r"^.*(?:warning|missing).*$", output, re.IGNORECASE | re.MULTILINE)
    require(not warnings, f"{job} has warnings: {warnings}")
    return read_tree(directory)


def differences(actual: Files, expected: Files) -> list[str]:
    problems = [f"{name} is unexpected" for name in sorted(actual.keys() - expected.keys())]
    for name, content in sorted(expected.items()):
        if name not in actual:
            problems.append(f"{name} is missing")
        elif actual[name] != content:
            problems.append(f"{name} differs ({len(actual[name])} bytes, expected {len(content)})")
    return problems


def wrong_steps(volume: Volume, task: int, steps: int, may_repeat: Collection[int]) -> list[str]:
    runs = volume.runs_of_steps(task)
    skipped = [step for step in range(1, steps + 1) if not runs[step]]
    repeated = [step for step, count in sorted(runs.items()) if count > (2 if step in may_repeat else 1)]
    problems = [f"task {task} never ran the steps {skipped}"] if skipped else []
    return problems + ([f"task {task} repeated the steps {repeated}"] if repeated else [])


def overlaps(volume: Volume, task: int) -> list[str]:
    """No attempt may write to the journal after a later one has."""
    attempts = [attempt for attempt, _ in groupby(entry.attempt for entry in volume.entries() if entry.task == task)]
    return [f"the attempts of task {task} overlapped: {attempts}"] if len(attempts) != len(set(attempts)) else []
