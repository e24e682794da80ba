"""The list of futures that `submit_many` and `attach` return, with the operations on all its calls."""

import tempfile
from collections.abc import Iterable
from pathlib import Path
from typing import Any, Protocol, TypeVar

from . import _job, _payload
from ._batch import Batch
from ._future import Future
from ._uploads import Uploads

T = TypeVar("T")


class Control(Protocol):
    @property
    def name(self) -> str: ...

    def cancel(self) -> None: ...

    def logs(self, flags: list[str]) -> str: ...

    def arguments(self) -> list[tuple[Any, ...]]: ...


class Futures(list[Future[T]]):
    """A future for each call, in the order of the arguments."""

    def __init__(self, futures: Iterable[Future[T]] = (), control: Control | None = None) -> None:
        super().__init__(futures)
        self._control = control

    @property
    def name(self) -> str:
        """The name of the Job. It is empty without calls, and until warm workers have a Job."""
        return self._control.name if self._control else ""

    def cancel(self) -> None:
        """Cancels the unfinished calls, including running ones."""
        if self._control:
            self._control.cancel()

    def logs(self, index: int | None = None, *, tail: int | None = None) -> str:
        """What the tasks have printed so far. `index` is a future's, and `tail` limits the lines of each task."""
        flags = [f"--{flag}={value:d}" for flag, value in (("index", index), ("tail", tail)) if value is not None]
        return self._control.logs(flags) if self._control else ""

    def arguments(self) -> list[tuple[Any, ...]]:
        """The positional arguments of each call."""
        return self._control.arguments() if self._control else []


class JobControl:
    def __init__(self, batch: Batch) -> None:
        self._batch = batch
        self.name = batch.job.name

    def cancel(self) -> None:
        self._batch.cancel()

    def logs(self, flags: list[str]) -> str:
        return self._batch.cli.text("logs", self.name, f"--uid={self._batch.job.uid}", *flags)

    def arguments(self) -> list[tuple[Any, ...]]:
        cli = self._batch.cli
        job = self._batch.status or _job.find(cli, f"{self.name} {self._batch.job.uid}")
        with tempfile.TemporaryDirectory(prefix="raftsman-") as directory:
            calls = Uploads(cli, job, Path(directory)).calls()
            return [args for args, _ in _payload.read_calls(calls.directory)]
