"""The public interface.

    submit -> _payload (pickles) -> _job (`job run`) -> _task, on the nodes
    Future <- _batch <- _results (`job download`) <- _watch (`job watch`)
"""

import concurrent.futures
import contextlib
import queue
import re
import sys
import tempfile
import time
from collections.abc import Callable, Iterable, Iterator
from pathlib import Path
from typing import TYPE_CHECKING, Any, ParamSpec, TypeVar

from . import _import_path, _job, _options, _payload
from ._batch import Future
from ._cli import Cli
from ._errors import ClusterError, JobNotFound
from ._tracker import Tracker
from ._watch import Event, Watch

if TYPE_CHECKING:
    from typing_extensions import Unpack

P = ParamSpec("P")
T = TypeVar("T")


class Executor(concurrent.futures.Executor):
    """Runs functions as Jobs. Most keywords are flags of `raftsman job run`; see `Options`.

    Futures fail once the cluster has been unreachable for `reconnect_timeout` seconds.
    """

    def __init__(
        self, *, progress: bool = True, reconnect_timeout: float = 300, **options: "Unpack[_options.Options]"
    ) -> None:
        if not reconnect_timeout >= 0:
            raise ValueError(f"reconnect_timeout must be at least 0, not {reconnect_timeout}")
        self._flags = _options.parse(options)
        self._cli = Cli(self._flags.connection, reconnect_timeout)
        self._tracker = Tracker(self._cli, progress)
        self._warned: set[str] = set()
        # Dask keeps this many calls submitted.
        self._max_workers = options.get("parallel") or 100

    def submit(self, fn: Callable[P, T], /, *args: P.args, **kwargs: P.kwargs) -> Future[T]:
        """Runs one call as a Job, which exists when this returns."""
        return self._submit(fn, [(args, kwargs)], None, None)[0]

    def submit_many(
        self, fn: Callable[..., T], *iterables: Iterable[Any], chunksize: int | None = None, name: str | None = None
    ) -> list[Future[T]]:
        """Runs the calls of `map(fn, *iterables)` as one Job, by default of at most 1,000 tasks."""
        return self._submit(fn, ((args, {}) for args in zip(*iterables)), chunksize, name)

    def map(
        self,
        fn: Callable[..., T],
        *iterables: Iterable[Any],
        timeout: float | None = None,
        chunksize: int | None = None,
        name: str | None = None,
        buffersize: None = None,
    ) -> Iterator[T]:
        """Like `submit_many`, but yields the results in order. A timeout cancels the Job."""
        if buffersize is not None:
            raise ValueError("buffersize is not supported, because all calls form one Job; use Executor(parallel=N)")
        deadline = None if timeout is None else time.monotonic() + timeout
        return in_order(self.submit_many(fn, *iterables, chunksize=chunksize, name=name), deadline)

    def attach(self, name: str) -> list[Future[Any]]:
        """Returns a future for each call of an earlier Job, or of its latest retry."""
        if not re.fullmatch(r"[a-z0-9]([a-z0-9.-]{0,61}[a-z0-9])?", name):
            raise ValueError(f"invalid Job name: {name!r}")
        with self._tracker.submission():
            events: queue.SimpleQueue[Event] = queue.SimpleQueue()
            with contextlib.closing(Watch(self._cli)) as watch:
                watch.follow(name, events.put)
                while (event := events.get())["type"] not in ("job", "lost"):
                    pass
            if event["type"] == "lost":
                raise ClusterError(event["message"])
            if event["end"] == "NotFound":
                raise JobNotFound(f"Job {name} is neither in the namespace nor in `raftsman job history`")
            self._cli.has_connected = True
            return self._tracker.follow(_job.from_labels(event["name"], event["uid"], event["labels"]))

    def shutdown(self, wait: bool = True, *, cancel_futures: bool = False) -> None:
        """`cancel_futures` cancels the unfinished Jobs, including their running tasks."""
        batches = self._tracker.close()
        try:
            for batch in batches if cancel_futures else ():
                batch.cancel()
            for batch in batches if wait else ():
                batch.wait()
        except KeyboardInterrupt:
            self._tracker.name_unfinished()
            raise

    def __exit__(self, kind: object, error: BaseException | None, traceback: object) -> None:
        self.shutdown(wait=not isinstance(error, (KeyboardInterrupt, SystemExit)))
        self._tracker.name_unfinished()

    def _submit(
        self, function: Callable[..., T], calls: Iterable[_payload.Call], chunksize: int | None, name: str | None
    ) -> list[Future[T]]:
        with self._tracker.submission(), tempfile.TemporaryDirectory(prefix="raftsman-") as directory:
            path = _import_path.remote_entries(_import_path.local_entries(), self._flags.uploads, self._cli.cwd)
            shape = _payload.write(Path(directory), function, calls, chunksize, path)
            if not shape.calls:
                return []
            # It connects while the Job is being created.
            self._tracker.watch()
            naming = [f"--name={name}"] if name else [f"--name={_job.generate_name(function)}", "--generated-name"]
            job, warnings = _job.create(self._cli, self._flags, Path(directory), shape, naming)
            sys.stderr.writelines(f"{line}\n" for line in warnings if line not in self._warned)
            self._warned.update(warnings)
            return self._tracker.follow(job)


def in_order(futures: list[Future[T]], deadline: float | None) -> Iterator[T]:
    # Popping frees each result once the caller is done with it.
    futures.reverse()
    while futures:
        try:
            futures[-1].exception(None if deadline is None else deadline - time.monotonic())
        except concurrent.futures.TimeoutError:
            futures[-1]._batch.try_cancel()
            raise
        yield futures.pop().result()
