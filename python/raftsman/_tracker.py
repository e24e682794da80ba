"""An executor's unfinished Jobs. They share one watch and one progress display, which end when it is idle."""

import atexit
import contextlib
import itertools
import logging
import os
import shlex
import threading
import weakref
from collections.abc import Iterator
from typing import Any

from ._batch import Batch, Future
from ._cli import Cli, notify
from ._job import Job
from ._progress import Progress
from ._watch import Watch

# Most waits are shorter than this, and not worth a line in a log.
WAIT_LOG_SECONDS = 5.0


class Tracker:
    def __init__(self, cli: Cli, shows_progress: bool) -> None:
        self._cli, self._shows_progress = cli, shows_progress
        self._changed = threading.Condition()
        self._batches: weakref.WeakSet[Batch] = weakref.WeakSet()
        self._waiting: dict[Batch, str] = {}
        self._watch: Watch | None = None
        self._progress: Progress | None = None
        self._submissions = self._done = self._failed = self._total = 0
        self._is_closed = False
        self._wait_timer: threading.Timer | None = None
        self._logged_waits: set[str] = set()

    @contextlib.contextmanager
    def submission(self) -> Iterator[None]:
        with self._changed:
            if self._is_closed:
                raise RuntimeError("cannot schedule new futures after shutdown")
            self._submissions += 1
        try:
            yield
        finally:
            with self._changed:
                self._submissions -= 1
                self._changed.notify_all()
            self._stop_if_idle()

    def watch(self) -> Watch:
        with self._changed:
            if not self._watch:
                atexit.register(self.name_unfinished)
            if not self._watch or self._watch.lost:
                self._watch = Watch(self._cli)
            return self._watch

    def follow(self, job: Job) -> list[Future[Any]]:
        batch = Batch(self._cli, job, self._report)
        futures = list(batch.pending.values())
        with self._changed:
            self._batches.add(batch)
            self._total += len(futures)
            if self._shows_progress and not self._progress:
                self._progress = Progress()
        self.watch().follow(f"{job.name} {job.uid}", batch.on_event)
        return futures

    def close(self) -> list[Batch]:
        """Rejects new submissions, and waits for those of other threads."""
        with self._changed:
            self._is_closed = True
            self._changed.wait_for(lambda: not self._submissions)
            return list(self._batches)

    def name_unfinished(self) -> None:
        atexit.unregister(self.name_unfinished)
        with self._changed:
            names = sorted({batch.job.name for batch in self._batches if batch.pending})
            self._close_progress()
        if names:
            cancel = shlex.join(["raftsman", "job", "cancel", *self._cli.connection, *names])
            notify(f"Jobs are left running. Get results with {self._cli.attach_code(names[0])}, or stop them with `{cancel}`")

    def _report(self, batch: Batch, done: int, failed: int) -> None:
        with self._changed:
            self._done, self._failed = self._done + done, self._failed + failed
            if batch.pending and batch.waiting:
                self._waiting[batch] = batch.waiting
            else:
                self._waiting.pop(batch, None)
            if self._progress:
                self._progress.update(self._done, self._failed, self._total, next(iter(self._waiting.values()), ""))
            self._time_wait()
        self._stop_if_idle()

    def _time_wait(self) -> None:
        """Without a terminal there is no progress line to show why a Job waits."""
        if self._wait_timer or (self._progress and os.isatty(2)):
            return
        for batch, reason in itertools.islice(self._waiting.items(), 1):
            if reason not in self._logged_waits:
                self._wait_timer = threading.Timer(WAIT_LOG_SECONDS, self._log_wait, [batch])
                self._wait_timer.daemon = True
                with contextlib.suppress(RuntimeError):
                    self._wait_timer.start()

    def _log_wait(self, batch: Batch) -> None:
        with self._changed:
            if (reason := self._waiting.get(batch)) and reason not in self._logged_waits:
                self._logged_waits.add(reason)
                logging.getLogger("raftsman").warning("Job %s: %s", batch.job.name, reason)
            self._wait_timer = None
            self._time_wait()

    def _close_progress(self) -> None:
        if self._progress:
            self._progress.close()
            self._progress = None

    def _stop_if_idle(self) -> None:
        with self._changed:
            if self._submissions or self._done < self._total or not self._watch:
                return
            self._close_progress()
            atexit.unregister(self.name_unfinished)
            watch, self._watch = self._watch, None
            self._done = self._failed = self._total = 0
        watch.close()
