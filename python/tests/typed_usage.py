"""Checked by mypy, not run. With --strict, an unused `type: ignore` is an error."""

from collections.abc import Iterator
from pathlib import Path

from raftsman import Executor, Future, Futures, checkpoint_dir
from typing_extensions import assert_type


def score(rate: float) -> str:
    return str(rate)


with Executor(upload=".", cpu=2) as pool:
    assert_type(pool.submit(score, 0.1), Future[str])
    assert_type(pool.submit_many(score, [0.1]), Futures[str])
    futures: list[Future[str]] = pool.submit_many(score, [0.1])
    assert_type(pool.map(score, [0.1]), Iterator[str])
    pool.submit(score, "high")  # type: ignore[arg-type]
assert_type(checkpoint_dir(), Path)
Executor(memroy="1Gi")  # type: ignore[call-arg]
