"""Keeps the Jobs of an executor's warm workers, on one thread.

    submit --> inbox --> _dispatch <--> _relay <--> _task/serve, on the nodes
                            ^
    `job run` and `job watch`, on their own threads, post what they learn

A task of an array cannot run again once it has ended, so workers that are missing when calls wait get a new Job.
"""

import collections
import contextlib
import dataclasses
import os
import queue
import select
import threading
import time
from collections.abc import Callable

from . import _job
from ._causes import Causes
from ._cli import notify
from ._context import Context
from ._dispatch import LOST, Call, Dispatcher, Failure, Settle, Ticket, Worker
from ._errors import ClusterError
from ._job import Created, Payload
from ._options import Flags
from ._relay import Relay
from ._results import indexes
from ._task import frames
from ._watch import Event, Watch

# The pause before workers that could not start are tried again, while others work.
PAUSE_FIRST_SECONDS = 10.0
PAUSE_MAX_SECONDS = 300.0
# How long workers may take to exit before their Job is cancelled.
EXIT_SECONDS = 60.0
TICK_SECONDS = 1.0


@dataclasses.dataclass(frozen=True)
class Settings:
    size: int
    idle_timeout: float
    flags: Flags


@dataclasses.dataclass(eq=False)
class WorkerJob:
    name: str
    relay: Relay
    causes: Causes
    # Those whose tasks have not ended, by index.
    workers: dict[int, Worker]
    waiting: str = ""
    has_served: bool = False
    # Once it is being ended: the workers that were told to exit, and until when they may.
    exiting: set[int] = dataclasses.field(default_factory=set)
    exit_deadline: float | None = None


@dataclasses.dataclass(frozen=True)
class Listener:
    """The pool calls these on its thread."""

    settle: Settle
    has_calls: Callable[[], bool]
    # Gets a Job's name and why it waits, or None when it has ended.
    describe: Callable[[str, str | None], None]
    # The pool has ended. It gets the error that ended it, if any.
    finish: Callable[[BaseException | None], None]


class Pool:
    def __init__(self, context: Context, settings: Settings, payload: Payload, listener: Listener) -> None:
        self._context = context
        self._settings = settings
        self._payload = payload
        self._listener = listener
        self._dispatcher = Dispatcher(listener.settle, grows_memory=bool(settings.flags.values("--max-memory")))
        self._jobs: list[WorkerJob] = []
        # Every Job that it has created.
        self.created: list[Created] = []
        self._inbox: collections.deque[Call | Callable[[], None]] = collections.deque()
        self._wakeup, self._waker = os.pipe()
        self._wake_lock = threading.RLock()
        self._is_awake = False
        self._is_starting = False
        self._is_closed = False
        self._pause = PAUSE_FIRST_SECONDS
        self._paused_until: float | None = None
        self._busy_at = time.monotonic()
        self._first_uploads: list[str] = []
        self._has_other_uploads = False
        # Python 3.12 starts no thread while it exits, when calls may still be waiting.
        self._watch = Watch(context.cli)
        self._commands: queue.SimpleQueue[Callable[[], object] | None] = queue.SimpleQueue()
        threading.Thread(target=self._run_commands, name="raftsman-commands", daemon=True).start()
        self._thread = threading.Thread(target=self._run, name="raftsman-workers", daemon=True)
        self._thread.start()

    # For any thread.

    def post(self, item: Call | Callable[[], None]) -> None:
        self._inbox.append(item)
        self.wake()

    def wake(self) -> None:
        if not self._is_awake:
            with self._wake_lock:
                if not self._is_awake:
                    os.write(self._waker, b"+")
                    self._is_awake = True

    def abandon(self, tickets: set[Ticket]) -> None:
        self.post(lambda: self._dispatcher.abandon(tickets))

    def close(self) -> None:
        """It ends when all calls have."""
        self._is_closed = True
        self.wake()

    def is_own_thread(self) -> bool:
        return threading.current_thread() is self._thread

    def wait(self) -> None:
        if not self.is_own_thread():
            self._thread.join()

    # The thread that runs commands.

    def _run_commands(self) -> None:
        while command := self._commands.get():
            command()

    def _start_job(self, size: int) -> None:
        cli = self._context.cli
        flags = [f"--name={_job.with_suffix('workers')}", "--generated-name", f"--array={size}", f"--label={_job.WORKERS}=true"]
        created = None
        try:
            created = _job.run(cli, self._settings.flags, self._payload, flags)
            self._context.warn(created.warnings)
            self._context.follow_output(created.name, created.uid)
            relay = Relay(cli, created.name, created.uid, self._settings.flags.interpreter)
        except Exception as error:
            failure = Failure("", str(error), error)
            self.post(lambda: self._fail_to_create(failure))
            if created:
                self._cancel(created.name)
        else:
            self.post(lambda: self._add_job(created, relay, size))

    def _cancel(self, name: str) -> None:
        """For a Job without a relay. If this fails, its workers end by themselves."""
        with contextlib.suppress(OSError):
            self._context.cli.run("cancel", name)

    # The pool's thread.

    def _run(self) -> None:
        error = None
        try:
            while not self._is_closed or self._jobs or self._is_starting or self._listener.has_calls():
                self._turn()
        except BaseException as caught:
            error = caught
        finally:
            self._commands.put(None)
            self._watch.close()
            for job in self._jobs:
                job.relay.end()
            with self._wake_lock:
                self._is_awake = True
                os.close(self._waker)
                os.close(self._wakeup)
            self._listener.finish(error)

    def _turn(self) -> None:
        poll = select.poll()
        poll.register(self._wakeup, select.POLLIN)
        for job in self._jobs:
            poll.register(job.relay.output, select.POLLIN)
            if job.relay.outbox.buffers:
                poll.register(job.relay.outbox.descriptor, select.POLLOUT)
        ready = dict(poll.poll(1000 * TICK_SECONDS))
        for job in [job for job in self._jobs if job.relay.output in ready]:
            self._read(job)
        if self._wakeup in ready:
            with self._wake_lock:
                os.read(self._wakeup, 64)
                self._is_awake = False
        for _ in range(len(self._inbox)):
            item = self._inbox.popleft()
            if isinstance(item, Call):
                self._dispatcher.queue.append(item)
            else:
                item()
        self._dispatcher.dispatch()
        self._resize(time.monotonic())
        for job in self._jobs:
            job.relay.flush()

    def _read(self, job: WorkerJob) -> None:
        problem = job.relay.problem
        if job.relay.read(self._dispatcher, job.workers):
            is_first = not job.has_served and any(worker.has_served for worker in job.workers.values())
            job.has_served |= is_first
            if is_first or job.relay.problem != problem:
                self._describe(job)
            return
        self._jobs.remove(job)
        self._listener.describe(job.name, None)
        message = job.relay.close()
        if job.exit_deadline is None:
            self._give_up(job, unreachable(job, message or "its relay has ended"))
            self._commands.put(lambda: self._cancel(job.name))
        elif message:
            notify(f"the workers of Job {job.name} may run until they end by themselves: {message}")

    def _resize(self, now: float) -> None:
        if self._listener.has_calls():
            self._busy_at = now
        else:
            # These were cancelled.
            self._dispatcher.queue.clear()
            # This includes workers that still wait for room, and would each be idle in turn.
            if self._is_closed or now - self._busy_at >= self._settings.idle_timeout:
                for job in self._jobs:
                    self._end_job(job, now)
        for job in self._jobs:
            if job.exit_deadline is not None and now >= job.exit_deadline:
                job.relay.end()
        workers = self._dispatcher.workers
        missing = self._settings.size - len(workers)
        if self._dispatcher.queue and missing and not self._is_starting and self._may_start(now):
            self._is_starting = True
            self._commands.put(lambda: self._start_job(missing))

    def _may_start(self, now: float) -> bool:
        """After a failed start, the other workers first show whether any can start. If none does, the calls fail."""
        workers = self._dispatcher.workers
        if not workers or self._paused_until is None:
            return True
        return now >= self._paused_until and any(worker.has_served for worker in workers)

    def _add_job(self, created: Created, relay: Relay, size: int) -> None:
        cli = self._context.cli
        self._is_starting = False
        self.created.append(created)
        workers = {index: Worker(created.name, index) for index in range(size)}
        job = WorkerJob(created.name, relay, Causes(cli, created.name, created.uid, created.selector, can_retry=False), workers)
        self._jobs.append(job)
        self._dispatcher.workers += workers.values()
        self._describe(job)
        if self._watch.lost:
            self._watch = Watch(cli)
        self._watch.follow(f"{created.name} {created.uid}", lambda event: self.post(lambda: self._on_event(job, event)))

    def _end_job(self, job: WorkerJob, now: float) -> None:
        """Its workers exit, so that it completes. If some have not connected, it is then cancelled."""
        if job.exit_deadline is not None:
            return
        job.exit_deadline = now + EXIT_SECONDS
        for worker in job.workers.values():
            self._dispatcher.workers.remove(worker)
            if worker.is_ready or worker.is_completing:
                job.exiting.add(worker.index)
                worker.output.append(frames.header(frames.EXIT))
        if not job.exiting:
            job.relay.end()

    def _give_up(self, job: WorkerJob, failure: Failure) -> None:
        self._dispatcher.fail(job.workers.values(), failure)
        for worker in job.workers.values():
            worker.is_ready = False
            self._dispatcher.workers.remove(worker)
        job.workers.clear()
        job.exit_deadline = time.monotonic()

    def _on_event(self, job: WorkerJob, event: Event) -> None:
        if job not in self._jobs:
            return
        if event["type"] == "job":
            job.causes.record(event)
            self._compare_uploads(job, event["uploads"])
            job.waiting = event["obstacle"] or event["waiting"]
            self._on_state(job, event)
        elif event["type"] == "lost" and job.exit_deadline is None:
            self._give_up(job, unreachable(job, event["message"]))
        else:
            job.waiting = f"reconnecting to the cluster: {event['message']}" if event["type"] == "disconnected" else ""
        self._describe(job)

    def _compare_uploads(self, job: WorkerJob, uploads: list[str]) -> None:
        self._first_uploads = self._first_uploads or uploads
        if uploads and uploads != self._first_uploads and not self._has_other_uploads:
            self._has_other_uploads = True
            notify(
                f"warning: the uploaded files have changed since the first workers started, and those of Job {job.name} "
                "have the new ones; to keep files out of that, use exclude="
            )

    def _on_state(self, job: WorkerJob, event: Event) -> None:
        ended = set(job.workers) if event["end"] else indexes(f"{event['completedIndexes']},{event['failedIndexes']}")
        if job.exit_deadline is not None:
            # A Job completes a moment after its last task.
            if job.exiting <= ended and (event["end"] or not job.workers.keys() <= ended):
                job.relay.end()
        elif event["end"] and self._was_meant_to_end(event):
            self._give_up(job, Failure(*job.causes.of_task(-1, event, with_log=False)))
        # The tasks of a Job that is being stopped are judged with it.
        elif event["end"] or event["state"] not in ("Failing", "Terminating"):
            for index in sorted(ended & job.workers.keys()):
                self._remove_worker(job, job.workers.pop(index), event)
            if event["end"]:
                self._end_job(job, time.monotonic())

    def _was_meant_to_end(self, event: Event) -> bool:
        """After any other end, such as a queue's run time limit, the calls go on in a new Job."""
        is_cancelled = event["end"] in ("Cancelled", "NotFound") or event["reason"] == "Cancelled"
        return is_cancelled or (event["reason"] == "DeadlineExceeded" and bool(self._settings.flags.values("--timeout")))

    def _remove_worker(self, job: WorkerJob, worker: Worker, event: Event) -> None:
        job.relay.forget(worker)
        reason, text = job.causes.of_task(worker.index, event, with_log=False)
        if reason != "OOMKilled":
            reason = "Killed" if job.causes.exit_code(worker.index) == 137 else LOST
        self._dispatcher.remove(worker, Failure(reason, text.partition("\n")[0]))
        if worker.has_served:
            self._pause = PAUSE_FIRST_SECONDS
            self._paused_until = None
        elif self._listener.has_calls():
            # The log is read only if no worker can be delayed by that.
            reason, text = job.causes.of_task(worker.index, event, with_log=not self._dispatcher.workers)
            problem = f"\n{job.relay.problem}" if job.relay.problem else ""
            self._fail_to_start(Failure(reason, f"worker {worker.index} of Job {job.name} could not start: {text}{problem}"))

    def _fail_to_create(self, failure: Failure) -> None:
        self._is_starting = False
        self._fail_to_start(failure)

    def _fail_to_start(self, failure: Failure) -> None:
        if not self._dispatcher.workers:
            self._paused_until = None
            self._dispatcher.fail((), failure)
        elif self._paused_until is None or time.monotonic() >= self._paused_until:
            notify(f"warning: {failure.message}")
            self._paused_until = time.monotonic() + self._pause
            self._pause = min(2 * self._pause, PAUSE_MAX_SECONDS)

    def _describe(self, job: WorkerJob) -> None:
        starting = "" if job.has_served else "starting workers, which install their packages and run the initializer"
        self._listener.describe(job.name, (job.relay.problem or job.waiting or starting) if job.exit_deadline is None else None)


def unreachable(job: WorkerJob, problem: str) -> Failure:
    message = f"lost the workers of Job {job.name}: {problem}"
    return Failure("", message, ClusterError(message))
