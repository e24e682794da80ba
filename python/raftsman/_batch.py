"""The futures of one Job. While it has finished tasks, a thread fetches their outcomes and runs the callbacks."""

import threading
import time
from collections.abc import Sequence
from typing import Any, Protocol, TypeVar

from ._cli import Cli, notify
from ._errors import ClusterError
from ._future import Future
from ._job import Job
from ._pickling import Outcome
from ._results import Results, indexes
from ._tally import Tally
from ._watch import Event

T = TypeVar("T")

TASKS_PER_DOWNLOAD = 2_000
# A result cannot be downloaded in part, so the files of `collect=` pass through the temporary directory.
COLLECTING_TASKS_PER_DOWNLOAD = 2


class JobFuture(Future[T]):
    def __init__(self, batch: "Batch", index: int) -> None:
        super().__init__(batch.job.name, index)
        self._batch = batch

    def _cancel(self) -> bool:
        if not self.done() and self._batch.job.shape.calls == 1:
            self._batch.try_cancel()
        return self.cancelled()

    def _is_running(self) -> bool:
        return not self.done() and bool(self._batch.status.get("running"))

    def _on_interrupt(self) -> None:
        self._batch.observer.name_unfinished()


class Observer(Protocol):
    def report(self, batch: "Batch") -> None:
        """Its state has changed."""

    def name_unfinished(self) -> None:
        """The user has stopped waiting."""


class Batch:
    def __init__(self, cli: Cli, job: Job, tally: Tally, observer: Observer) -> None:
        self.cli, self.job, self._tally, self.observer, self._results = cli, job, tally, observer, Results(cli, job)
        self.pending: dict[int, Future[Any]] = {
            call: JobFuture(self, call // job.shape.chunksize) for call in range(job.shape.calls)
        }
        self.status: Event = {}
        self.waiting, self._lost = "", ""
        self._unfetched = set(range(job.shape.tasks))
        self._collector: threading.Thread | None = None
        self._changed = threading.Condition()
        # Held during a cancellation, so that the watch cannot report it as a failure first.
        self._pending_lock = threading.Lock()

    def on_event(self, event: Event) -> None:
        collects_here = False
        with self._changed:
            if event["type"] == "job":
                self._results.causes.record(event)
                self.status = event
            elif event["type"] == "lost":
                self._lost = event["message"]
            self.waiting = self.status.get("obstacle") or self.status.get("waiting", "")
            if event["type"] == "disconnected":
                self.waiting = f"reconnecting to the cluster: {event['message']}"
            if self.pending and not self._collector and (self._lost or self._finished_tasks()):
                self._collector = threading.Thread(target=self._collect, name="raftsman-results", daemon=True)
                try:
                    self._collector.start()
                except RuntimeError:
                    # Python 3.12 starts no thread while it exits, but an exit handler may wait for these futures.
                    self._collector = threading.current_thread()
                    collects_here = True
            self._changed.notify_all()
        if collects_here:
            self._collect()
        self._tally.describe(self.job.name, self.waiting if self.pending else None)
        self.observer.report(self)

    def wait(self) -> None:
        """Waits for all futures and their callbacks."""
        with self._changed:
            if self._collector is not threading.current_thread():
                self._changed.wait_for(lambda: not self.pending and not self._collector)

    def cancel(self) -> None:
        with self._pending_lock:
            if self.pending and (ran := self.cli.run("cancel", "-l", self.job.selector)).returncode != 0:
                raise ClusterError(f"cannot cancel Job {self.job.name}: {ran.stderr}")
            futures, self.pending = self.pending, {}
        self._settle([(call, future, None) for call, future in futures.items()])

    def try_cancel(self) -> None:
        try:
            self.cancel()
        except ClusterError as error:
            notify(str(error))

    def _finished_tasks(self) -> set[int]:
        if self.status.get("end"):
            return self._unfetched
        return self._unfetched & indexes(f"{self.status.get('completedIndexes')},{self.status.get('failedIndexes')}")

    def _collect(self) -> None:
        limit = COLLECTING_TASKS_PER_DOWNLOAD if self.job.collects else TASKS_PER_DOWNLOAD
        while True:
            with self._changed:
                status, tasks = self.status, set(sorted(self._finished_tasks())[:limit])
                self._unfetched -= tasks
                if not self.pending or not (tasks or self._lost):
                    self._collector = None
                    return self._changed.notify_all()
            began = time.monotonic()
            outcomes = self._fetch(tasks, status)
            with self._pending_lock:
                settled = [(call, self.pending.pop(call), it) for call, it in outcomes.items() if call in self.pending]
            self._settle(settled)
            # Each download starts a process, so let tasks accumulate.
            pause = min(5 * (time.monotonic() - began), 2) if len(tasks) < limit else 0
            with self._changed:
                self._changed.wait_for(lambda: not self.pending or self.status.get("end"), pause)

    def _fetch(self, tasks: set[int], status: Event) -> dict[int, Outcome]:
        try:
            if not self._lost:
                return self._results.fetch(tasks, status)
            problem = self._lost
        except Exception as error:
            problem = str(error) or repr(error)
        message = f"stopped following Job {self.job.name}: {problem}\n{self.cli.attach_code(self.job.name)} resumes."
        return {call: (None, ClusterError(message)) for call in list(self.pending)}

    def _settle(self, settled: Sequence[tuple[int, Future[Any], Outcome | None]]) -> None:
        """The display comes first, so that it is complete when the caller goes on."""
        errors = [(call, outcome[1]) for call, _, outcome in settled if outcome and outcome[1] is not None]
        if not self.pending:
            self._tally.describe(self.job.name, None)
        self._tally.end(len(settled), failed=len(errors), cancelled=sum(outcome is None for _, _, outcome in settled))
        for call, error in errors[:1]:
            advice = f"the other calls go on; stop the Job with `{self.cli.command('cancel', self.job.name)}`"
            self._tally.show_failure(f"call {call} of Job {self.job.name}", error, advice if self.pending else "")
        self.observer.report(self)
        for _, future, outcome in settled:
            future._settle(outcome)
        with self._changed:
            self._changed.notify_all()
