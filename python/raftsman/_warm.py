"""Runs calls on warm workers: their futures, from the submission to the end of this process."""

import atexit
import contextlib
import copy
import multiprocessing
import os
import re
import shutil
import sys
import tempfile
import threading
import weakref
from collections.abc import Iterable
from pathlib import Path
from typing import Any, TypeVar, cast

from . import _options, _payload
from ._causes import ADVICE
from ._cli import notify
from ._context import Context
from ._dispatch import Blob, Call, Failure, Worker
from ._errors import ClusterError, TaskFailed
from ._future import Future
from ._job import Payload
from ._pickling import Outcome, Packed, load_exception, load_result
from ._pool import Listener, Pool, Settings
from ._tally import Tally
from ._task import frames

T = TypeVar("T")

# Each worker takes one of the user's `exec` sessions on a server.
WORKERS_MAX = 250
IDLE_SECONDS_MAX = 7 * 86_400
# The bounds of the time for which a worker goes on without its client.
ORPHAN_SECONDS = (60.0, 86_400.0)
# The pool applies these to each call itself.
OWN_KEYWORDS = ("parallel", "retries", "task_timeout")
UNSUPPORTED = {
    "--collect": "collect= has no effect on warm workers, which store no files; write to a volume=",
    "--stall-timeout": "stall_timeout= would end warm workers that are idle; use task_timeout=",
}
UNITS = {"ms": 0.001, "s": 1, "m": 60, "h": 3_600, "d": 86_400}


class WarmFuture(Future[T]):
    """`job` and `index` are empty and -1 until a worker has got the call.

    For the base class it stays pending, because a call that a worker hands back can be cancelled again.
    """

    def __init__(self, workers: "WarmWorkers", tally: Tally, calls: int) -> None:
        super().__init__("", -1)
        self._workers = workers
        self._tally = tally
        self._calls = calls
        self._lock = threading.Lock()
        self._has_worker = False
        self._is_claimed = False
        self._is_unwanted = False

    def begin(self, job: str, index: int) -> bool:
        with self._lock:
            if not self._is_claimed:
                self.job = job
                self.index = index
                self._has_worker = True
            return not self._is_claimed

    def requeue(self) -> None:
        self._has_worker = False
        if self._is_unwanted:
            self.cancel()

    def _claim(self, *, if_running: bool) -> bool:
        """Whoever claims a future first settles it."""
        with self._lock:
            if self._is_claimed or (self._has_worker and not if_running):
                return False
            self._is_claimed = True
            return True

    def _cancel(self) -> bool:
        if self._claim(if_running=False):
            self._workers.finish(self, None)
        return self.cancelled()

    def _is_running(self) -> bool:
        return self._has_worker and not self.done()

    def _on_interrupt(self) -> None:
        self._workers.name_unfinished()


def withdraw(futures: Iterable[Future[Any]]) -> None:
    """Cancels the calls on warm workers that wait, and those that a worker will hand back."""
    for future in futures:
        if isinstance(future, WarmFuture):
            future._is_unwanted = True
            future.cancel()


class WarmWorkers:
    def __init__(self, context: Context, options: _options.Options, size: int, idle_timeout: float) -> None:
        if not 1 <= size <= WORKERS_MAX:
            raise ValueError(f"max_workers must be greater than 0 and at most {WORKERS_MAX}, not {size}")
        if not 1 <= idle_timeout <= IDLE_SECONDS_MAX:
            raise ValueError(f"idle_timeout must be from 1 to {IDLE_SECONDS_MAX:,} seconds, not {idle_timeout}")
        self.context = context
        self.retries = int(options.get("retries") or 0)
        if self.retries < 0:
            raise ValueError(f"retries must be at least 0, not {self.retries}")
        orphan = min(max(context.cli.reconnect_timeout, ORPHAN_SECONDS[0]), ORPHAN_SECONDS[1])
        limits = f"{idle_timeout} {orphan} {seconds(options.get('task_timeout') or 0)}"
        flags = _options.parse(cast(_options.Options, {key: it for key, it in options.items() if key not in OWN_KEYWORDS}))
        flags.run.append(f"--env={frames.LIMITS}={limits}")
        if not any(flag.startswith("--requeue") for flag in flags.run):
            flags.run.append("--requeue")
        self._settings = Settings(size, idle_timeout, flags)
        self._lock = threading.RLock()
        self._pool: Pool | None = None
        # What `submit` raises.
        self._refusal: Exception | None = None
        self._process = os.getpid()
        self._unfinished: set[WarmFuture[Any]] = set()
        self._blobs: weakref.WeakValueDictionary[str, Blob] = weakref.WeakValueDictionary()
        self._function = b""
        # Why each Job waits, and the progress line that shows it.
        self._jobs: dict[str, str] = {}
        self._tally: Tally | None = None

    @property
    def jobs(self) -> list[tuple[str, str]]:
        """The name and UID of each Job that the workers have had."""
        return [(job.name, job.uid) for job in self._pool.created] if self._pool else []

    def submit(self, function: Packed, arguments: Packed, calls: int | None = None) -> WarmFuture[Any]:
        """With `calls`, the arguments are a list of so many tuples, and the result is a list."""
        if self._pool and os.getpid() != self._process:
            raise RuntimeError("warm workers belong to the process that started them; create an executor in this one")
        self.context.report_differences("workers that already run keep the old code, so create a new executor")
        with self._lock:
            if self._refusal:
                raise copy.copy(self._refusal)
            pool = self._pool or self._start()
            # Queued calls share their equal parts.
            if function.data != self._function:
                self._function = function.data
            contents = (*function.blobs.items(), *arguments.blobs.items())
            blobs = tuple(self._blobs.setdefault(digest, Blob(digest, content)) for digest, content in contents)
            future: WarmFuture[Any] | None = None
            try:
                future = WarmFuture(self, self._count(calls or 1), calls or 1)
                self._unfinished.add(future)
                pool.post(Call(future, frames.CHUNK if calls else frames.CALL, self._function, arguments.data, blobs, self.retries))
                return future
            except BaseException:
                # After Ctrl-C, the call may be counted but not queued.
                self.stop([future] if future else [])
                self.context.tracker.end_progress()
                raise

    def submit_all(self, function: Packed, calls: Iterable[tuple[Packed, int | None]]) -> list[Future[Any]]:
        """Submits all or none, because the caller could not stop a part."""
        futures: list[Future[Any]] = []
        try:
            for arguments, count in calls:
                futures.append(self.submit(function, arguments, count))
        except BaseException:
            self.stop(futures)
            raise
        return futures

    def stop(self, futures: Iterable[Future[Any]]) -> None:
        """Cancels these calls, and kills those that run."""
        claimed = [future for future in futures if isinstance(future, WarmFuture) and future._claim(if_running=True)]
        if self._pool and claimed:
            self._pool.abandon(set(claimed))
        for future in claimed:
            self.finish(future, None)

    def reject_calls(self) -> None:
        # A fork may have inherited the lock while it was held.
        with self._lock if os.getpid() == self._process else contextlib.nullcontext():
            self._refusal = RuntimeError("cannot schedule new futures after shutdown")

    def unfinished(self) -> list[WarmFuture[Any]]:
        if os.getpid() != self._process:
            return []
        with self._lock:
            return list(self._unfinished)

    def close(self) -> None:
        """The workers end when all calls have."""
        if self._pool and os.getpid() == self._process:
            self._pool.close()

    def wait(self) -> None:
        if self._pool and os.getpid() == self._process:
            self._pool.wait()

    def name_unfinished(self) -> None:
        self.context.tracker.end_progress()
        with self._lock:
            cancel = self.context.cli.command("cancel", *self._jobs)
            if self._unfinished and self._jobs:
                notify(f"{len(self._unfinished):,} calls on warm workers are unfinished; `{cancel}` stops them")

    def abort(self) -> None:
        if futures := self.unfinished():
            self.stop(futures)
            futures[0]._tally.notify(f"{len(futures):,} unfinished calls on warm workers were cancelled")
        self.close()

    def finish(self, future: WarmFuture[Any], outcome: Outcome | None) -> None:
        """For whoever has claimed the future."""
        error = outcome[1] if outcome else None
        calls = future._calls
        future._tally.end(calls, failed=0 if error is None else calls, cancelled=calls if outcome is None else 0)
        if error is not None:
            future._tally.show_failure(f"a call on worker {future.index} of Job {future.job}" if future.job else "a call", error)
        # A callback may submit more, so the pool must not find itself without calls in between.
        future._settle(outcome)
        with self._lock:
            self._unfinished.discard(future)
            if not self._unfinished:
                for job in self._jobs:
                    self.context.tracker.report_wait(job, "")
        if self._pool and not self._pool.is_own_thread():
            self._pool.wake()

    def _start(self) -> Pool:
        for flag, problem in UNSUPPORTED.items():
            if self._settings.flags.values(flag):
                raise ValueError(f"{problem}, give the map a name=, or leave out max_workers=")
        payload = Payload(Path(tempfile.mkdtemp(prefix="raftsman-")))
        try:
            self.context.write_code(payload, None, _payload.script_for("serve"))
        except BaseException:
            shutil.rmtree(payload.root)
            raise

        def finish(error: BaseException | None) -> None:
            shutil.rmtree(payload.root, ignore_errors=True)
            atexit.unregister(self._at_exit)
            with self._lock:
                refusal = broken(error) if error else RuntimeError("cannot schedule new futures after interpreter shutdown")
                self._refusal = self._refusal or refusal
            for future in self.unfinished():
                if future._claim(if_running=True):
                    self.finish(future, (None, copy.copy(refusal)))

        listener = Listener(self._settle, lambda: bool(self._unfinished), self._describe, finish)
        self._process = os.getpid()
        self._pool = Pool(self.context, self._settings, payload, listener)
        atexit.register(self._at_exit)
        if multiprocessing.parent_process():
            # Such a process runs no `atexit` handlers.
            from multiprocessing.util import Finalize

            Finalize(None, self._at_exit, exitpriority=100)
        return self._pool

    def _count(self, calls: int) -> Tally:
        tally = self.context.tracker.count(calls)
        if tally is not self._tally:
            self._tally = tally
            for job, waiting in self._jobs.items():
                self._describe(job, waiting)
        return tally

    def _at_exit(self) -> None:
        """Like the standard pools, it waits for the calls, except after Ctrl-C."""
        if os.getpid() != self._process:
            return
        try:
            if isinstance(getattr(sys, "last_value", None), KeyboardInterrupt):
                self.abort()
            self.close()
            self.wait()
        except KeyboardInterrupt:
            self.abort()

    def _describe(self, job: str, waiting: str | None) -> None:
        with self._lock:
            if waiting is None:
                self._jobs.pop(job, None)
            else:
                self._jobs[job] = waiting
            if self._tally:
                self._tally.describe(job, waiting)
            self.context.tracker.report_wait(job, (waiting or "") if self._unfinished else "")

    def _settle(self, call: Call, worker: Worker | None, outcome: tuple[int, bytes] | Failure) -> None:
        future = cast(WarmFuture[Any], call.ticket)
        if not future._claim(if_running=True):
            return
        place = f"worker {worker.index} of Job {worker.job}" if worker else ""
        if isinstance(outcome, Failure):
            self.finish(future, (None, exception_for(outcome, place, future)))
        elif outcome[0] == frames.RETURNED:
            self.finish(future, load_result(outcome[1], place))
        else:
            self.finish(future, (None, load_exception(outcome[1], place)))


class WarmControl:
    """The operations of `Futures`."""

    def __init__(self, workers: WarmWorkers, futures: list[Future[Any]], arguments: list[tuple[Any, ...]]) -> None:
        self._workers = workers
        # `map` frees each result once it is delivered.
        self._futures = weakref.WeakSet(futures)
        self._arguments = arguments

    @property
    def name(self) -> str:
        return self._workers.jobs[-1][0] if self._workers.jobs else ""

    def cancel(self) -> None:
        self._workers.stop(list(self._futures))

    def logs(self, flags: list[str]) -> str:
        used = {future.job for future in self._futures}
        cli = self._workers.context.cli
        return "".join(cli.text("logs", name, f"--uid={uid}", *flags) for name, uid in self._workers.jobs if name in used)

    def arguments(self) -> list[tuple[Any, ...]]:
        return list(self._arguments)


def exception_for(failure: Failure, place: str, future: Future[Any]) -> BaseException:
    if failure.error:
        # Each raise adds to an exception's traceback.
        return copy.copy(failure.error)
    advice = f"; {ADVICE[failure.reason]}" if place and failure.reason in ADVICE else ""
    text = f"a call, in {place}: {failure.message}{advice}" if place else failure.message
    return TaskFailed(text, failure.reason, future.job, future.index)


def broken(cause: BaseException) -> ClusterError:
    return ClusterError(f"the warm workers have failed in this process: {cause!r}; create a new executor")


def seconds(duration: float | str) -> float:
    if isinstance(duration, str):
        parts = re.findall(r"(\d+(?:\.\d+)?)(ms|[smhd])", duration)
        if parts and "".join(number + unit for number, unit in parts) == duration:
            return float(sum(float(number) * UNITS[unit] for number, unit in parts))
    elif duration >= 0:
        return duration
    raise ValueError(f"task_timeout must be a number of seconds, or a text such as '90s' or '1h30m', not {duration!r}")
