"""An executor's unfinished Jobs, which share one watch, and what the user is told about them."""

import atexit
import contextlib
import itertools
import logging
import os
import threading
import weakref
from collections.abc import Callable, Iterator

from ._batch import Batch
from ._cli import Cli, notify
from ._job import Job
from ._progress import current_cell
from ._tally import Tally
from ._watch import Watch

# Most waits and Jobs are shorter than this, and not worth a line in a log.
WAIT_LOG_SECONDS = 5.0


class Tracker:
    def __init__(self, cli: Cli, shows_progress: bool) -> None:
        self._cli, self._shows_progress = cli, shows_progress
        # Ctrl-C can interrupt a Condition's `__enter__` after it has taken the lock, but not the lock's own.
        self._lock = threading.RLock()
        self._changed = threading.Condition(self._lock)
        self._batches: weakref.WeakSet[Batch] = weakref.WeakSet()
        self._unfinished: set[Batch] = set()
        # Why Jobs wait, by name.
        self._waiting: dict[str, str] = {}
        self._watch: Watch | None = None
        self._tally: Tally | None = None
        # The tally whose Jobs will be named if they last, and the Jobs that were last named as left running.
        self._announced: Tally | None = None
        self._announcement: threading.Timer | None = None
        self._named: list[str] = []
        self._submissions = 0
        self._is_closed = False
        self._wait_timer: threading.Timer | None = None
        self._logged_waits: set[str] = set()

    @contextlib.contextmanager
    def submission(self) -> Iterator[None]:
        with self._lock:
            if self._is_closed:
                raise RuntimeError("cannot schedule new futures after shutdown")
            self._submissions += 1
        try:
            yield
        finally:
            with self._lock:
                self._submissions -= 1
                self._changed.notify_all()
            self._stop_if_idle()

    def watch(self) -> Watch:
        with self._lock:
            if not self._watch:
                atexit.register(self.name_unfinished)
            if not self._watch or self._watch.lost:
                self._watch = Watch(self._cli)
            return self._watch

    def count(self, calls: int) -> Tally:
        """Each cell of a notebook has a progress line of its own."""
        with self._lock:
            if not (self._tally and self._tally.cell == current_cell() and self._tally.add(calls)):
                self._tally = Tally(self._shows_progress)
                self._tally.add(calls)
            return self._tally

    def follow(self, job: Job) -> Batch:
        """Events arrive only after `start`, so until then the batch has all its futures."""
        tally = self.count(job.shape.calls)
        tally.describe(job.name, "")
        batch = Batch(self._cli, job, tally, self)
        with self._lock:
            self._batches.add(batch)
            self._unfinished.add(batch)
            if not tally.is_visible and tally is not self._announced:
                self._announced = tally
                self._announcement = later(lambda: self._announce(tally))
        return batch

    def start(self, batch: Batch) -> None:
        self.watch().follow(f"{batch.job.name} {batch.job.uid}", batch.on_event)

    def close(self) -> list[Batch]:
        """Rejects new submissions, and waits for those of other threads."""
        with self._lock:
            self._is_closed = True
            self._changed.wait_for(lambda: not self._submissions)
            return list(self._batches)

    def unfinished_jobs(self) -> list[str]:
        with self._lock:
            return sorted({batch.job.name for batch in self._unfinished if batch.pending})

    def end_progress(self) -> None:
        """Later calls are counted on a new line."""
        with self._lock:
            if self._tally:
                self._tally.hide()
            self._tally = None

    def name_unfinished(self) -> None:
        names = self.unfinished_jobs()
        self.end_progress()
        with self._lock:
            is_new = bool(names) and names != self._named
            self._named = names
        if is_new:
            cancel = self._cli.command("cancel", *names)
            notify(f"Jobs are left running. Get results with {self._cli.attach_code(names[0])}, or stop them with `{cancel}`")

    def report(self, batch: Batch) -> None:
        with self._lock:
            if not batch.pending:
                self._unfinished.discard(batch)
            self.report_wait(batch.job.name, batch.waiting if batch.pending else "")
        self._stop_if_idle()

    def report_wait(self, job: str, reason: str) -> None:
        with self._lock:
            if reason:
                self._waiting[job] = reason
            else:
                self._waiting.pop(job, None)
            self._time_wait()

    def _announce(self, tally: Tally) -> None:
        """Without a progress line, nothing else would name the Jobs of a process that is killed."""
        unfinished = set(self.unfinished_jobs())
        if names := [name for name in tally.unfinished_jobs() if name in unfinished]:
            more = f" and {len(names) - 1:,} more" if len(names) > 1 else ""
            notify(f"waiting for Job {names[0]}{more}; {self._cli.attach_code(names[0])} finds it again")

    def _time_wait(self) -> None:
        """Without a terminal there is no progress line to show why a Job waits."""
        if self._wait_timer or (self._shows_progress and os.isatty(2)):
            return
        for job, reason in itertools.islice(self._waiting.items(), 1):
            if reason not in self._logged_waits:
                self._wait_timer = later(lambda: self._log_wait(job))

    def _log_wait(self, job: str) -> None:
        with self._lock:
            if (reason := self._waiting.get(job)) and reason not in self._logged_waits:
                self._logged_waits.add(reason)
                logging.getLogger("raftsman").warning("Job %s: %s", job, reason)
            self._wait_timer = None
            self._time_wait()

    def _stop_if_idle(self) -> None:
        with self._lock:
            if self._submissions or self._unfinished or not self._watch:
                return
            atexit.unregister(self.name_unfinished)
            watch, self._watch = self._watch, None
            if self._announcement:
                self._announcement.cancel()
            self._announced = None
        watch.close()


def later(action: Callable[[], None]) -> threading.Timer:
    timer = threading.Timer(WAIT_LOG_SECONDS, action)
    timer.daemon = True
    # Python 3.12 starts no thread while it exits.
    with contextlib.suppress(RuntimeError):
        timer.start()
    return timer
