"""The public interface. It passes calls to `_jobs`, or with `max_workers` to `_warm`."""

import concurrent.futures
import itertools
import operator
import time
import traceback
import weakref
from collections.abc import Callable, Iterable, Iterator
from typing import TYPE_CHECKING, Any, ParamSpec, TypeVar

from . import _options
from ._cli import Cli, notify
from ._context import Context
from ._errors import ClusterError
from ._future import Future
from ._handle import Futures
from ._jobs import Jobs
from ._pickling import Packed, check_function, check_initializer, pack
from ._warm import WarmControl, WarmWorkers, withdraw

if TYPE_CHECKING:
    from typing_extensions import Unpack

P = ParamSpec("P")
T = TypeVar("T")


class Executor(concurrent.futures.Executor):
    """Runs functions as Jobs, or with `max_workers` on warm workers. Most keywords are flags of `job run`; see `Options`.

    Jobs outlive this process, but calls on warm workers end with it. Futures fail once the cluster has been
    unreachable for `reconnect_timeout` seconds.
    """

    def __init__(
        self,
        max_workers: int | None = None,
        *,
        initializer: Callable[..., object] | None = None,
        initargs: Iterable[object] = (),
        idle_timeout: float = 300,
        output: bool = False,
        progress: bool = True,
        reconnect_timeout: float = 300,
        **options: "Unpack[_options.Options]",
    ) -> None:
        if not reconnect_timeout >= 0:
            raise ValueError(f"reconnect_timeout must be at least 0, not {reconnect_timeout}")
        if isinstance(parallel := options.get("parallel"), int) and parallel < 1:
            raise ValueError(f"parallel must be greater than 0, not {parallel}")
        if initializer is not None:
            check_initializer(initializer)
        if max_workers is not None:
            max_workers = operator.index(max_workers)
            options["parallel"] = parallel or max_workers
        flags = _options.parse(options)
        cli = Cli(flags.connection, reconnect_timeout)
        self._context = Context(cli, flags, initializer, initargs, progress=progress, output=output)
        self._jobs = Jobs(self._context, flags)
        self._warm = None if max_workers is None else WarmWorkers(self._context, options, max_workers, idle_timeout)
        if self._warm:
            # A notebook's cell that runs again drops its executor, whose workers would keep the room of the new ones.
            weakref.finalize(self, self._warm.close)
        # Dask keeps this many calls submitted.
        self._max_workers = max_workers or parallel or 100

    def submit(self, fn: Callable[P, T], /, *args: P.args, **kwargs: P.kwargs) -> Future[T]:
        """Queues one call for a warm worker. Without those, runs it as a Job, which exists when this returns."""
        check_function(fn)
        if not self._warm:
            return self._jobs.submit(fn, [(args, kwargs)], None, None, False)[0]
        return self._warm.submit(pack(fn, "the function"), pack((args, kwargs), "the arguments"))

    def submit_many(
        self,
        fn: Callable[..., T],
        *iterables: Iterable[Any],
        chunksize: int | None = None,
        name: str | None = None,
        resume: bool = False,
    ) -> Futures[T]:
        """Returns a future for each call of `map(fn, *iterables)`.

        With `name`, or without warm workers, the calls are one Job, by default of at most 1,000 tasks. With `resume`,
        an earlier Job of that name is continued: only its calls without a result run, and with today's function.
        """
        check_map(fn, chunksize, name, resume)
        if name or not self._warm:
            return self._jobs.submit(fn, ((args, {}) for args in zip(*iterables)), chunksize, name, resume)
        function = pack(fn, "the function")
        arguments = list(zip(*iterables))
        # No call starts unless all can.
        packed = [(pack((args, {}), f"the arguments of call {call}"), None) for call, args in enumerate(arguments)]
        futures = self._warm.submit_all(function, packed)
        return Futures(futures, WarmControl(self._warm, futures, arguments))

    def map(
        self,
        fn: Callable[..., T],
        *iterables: Iterable[Any],
        timeout: float | None = None,
        chunksize: int | None = None,
        name: str | None = None,
        resume: bool = False,
        buffersize: None = None,
    ) -> Iterator[T]:
        """Like `submit_many`, but yields the results in order. A timeout cancels the unfinished calls."""
        if buffersize is not None:
            raise ValueError("buffersize is not supported; use Executor(parallel=N) or Executor(max_workers=N)")
        deadline = None if timeout is None else time.monotonic() + timeout
        check_map(fn, chunksize, name, resume)
        is_warm = bool(self._warm) and not name
        # A retry must not repeat the other calls of a chunk.
        if self._warm and is_warm and chunksize and chunksize > 1 and not self._warm.retries:
            chunks = submit_chunks(self._warm, fn, zip(*iterables), chunksize)
            return flatten(in_order(chunks, deadline, is_warm))
        return in_order(self.submit_many(fn, *iterables, chunksize=chunksize, name=name, resume=resume), deadline, is_warm)

    def attach(self, name: str) -> Futures[Any]:
        """Returns a future for each call of an earlier Job, or of its latest retry."""
        return self._jobs.attach(name)

    def joblib_backend(self) -> Any:
        """Returns a backend for `joblib.parallel_config`, which runs `Parallel` and `n_jobs` on the warm workers."""
        if not self._warm:
            raise ValueError("the joblib backend needs warm workers; create the executor with max_workers=N")
        from ._joblib import Backend

        return Backend(self, self._max_workers, self._warm.stop)

    def shutdown(self, wait: bool = True, *, cancel_futures: bool = False) -> None:
        """`cancel_futures` cancels the unfinished Jobs, including their running tasks, and the calls that wait for a worker."""
        batches = self._context.tracker.close()
        try:
            if self._warm:
                self._warm.reject_calls()
                withdraw(self._warm.unfinished() if cancel_futures else ())
                self._warm.close()
            for batch in batches if cancel_futures else ():
                batch.cancel()
            for batch in batches if wait else ():
                batch.wait()
            if wait and self._warm:
                self._warm.wait()
            if wait and self._context.output:
                self._context.output.wait()
        except KeyboardInterrupt:
            self._leave()
            raise

    def __exit__(self, kind: object, error: BaseException | None, traceback: object) -> None:
        if isinstance(error, (KeyboardInterrupt, SystemExit)):
            self.shutdown(wait=False)
            return self._leave()
        if error is not None:
            self._explain_wait(error)
        self.shutdown()

    def _leave(self) -> None:
        self._context.tracker.name_unfinished()
        if self._warm:
            self._warm.abort()

    def _explain_wait(self, error: BaseException) -> None:
        """The exception would otherwise appear only when all calls have ended."""
        text = "".join(traceback.format_exception(error)).rstrip()
        if names := self._context.tracker.unfinished_jobs():
            cancel = self._context.cli.command("cancel", *names)
            notify(f"this exception is raised once the Jobs have ended; interrupt the wait, or run `{cancel}`\n{text}")
        elif self._warm and self._warm.unfinished():
            notify(f"this exception is raised once the other calls have ended; an interrupt stops them\n{text}")


def submit_chunks(workers: WarmWorkers, function: Callable[..., T], calls: Iterator[tuple[Any, ...]], size: int) -> Futures[list[T]]:
    packed_function = pack(function, "the function")
    packed: list[tuple[Packed, int]] = []
    while chunk := list(itertools.islice(calls, size)):
        packed.append((pack(chunk, f"the arguments of the chunk from call {len(packed) * size}"), len(chunk)))
    futures = workers.submit_all(packed_function, packed)
    return Futures(futures, WarmControl(workers, futures, []))


def check_map(function: object, chunksize: int | None, name: str | None, resume: bool) -> None:
    check_function(function)
    if chunksize is not None and operator.index(chunksize) < 1:
        raise ValueError(f"chunksize must be at least 1, not {chunksize}")
    if resume and not name:
        raise ValueError("resume=True needs name=, by which it finds the earlier Job")


def in_order(futures: Futures[T], deadline: float | None, is_warm: bool) -> Iterator[T]:
    """As in a process pool, calls that wait for a warm worker are cancelled once nobody can get their results."""
    # Popping frees each result once the caller is done with it.
    futures.reverse()
    try:
        while futures:
            # An interrupt stops calls on warm workers, so it needs no notice that they go on.
            wait = concurrent.futures.Future.exception if is_warm else Future.exception
            try:
                wait(futures[-1], None if deadline is None else deadline - time.monotonic())
            except concurrent.futures.TimeoutError:
                try_cancel(futures)
                raise
            yield futures.pop().result()
    except KeyboardInterrupt:
        if is_warm:
            futures.cancel()
        raise
    finally:
        withdraw(futures)


def try_cancel(futures: Futures[T]) -> None:
    try:
        futures.cancel()
    except ClusterError as error:
        notify(str(error))


def flatten(chunks: Iterator[list[T]]) -> Iterator[T]:
    for chunk in chunks:
        yield from chunk
