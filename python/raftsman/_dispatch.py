"""Decides which warm worker runs which call, and what happens when one is lost. It does no I/O.

    queue --dispatch--> a worker's calls --an outcome--> `settle`
      ^---- never arrived, released, lost, or retried ----'
"""

import collections
import dataclasses
import itertools
import marshal
import math
from collections.abc import Callable, Iterable
from typing import Protocol

from ._task import frames

# A worker whose calls are short gets so much work ahead, which hides the round trip.
AHEAD_SECONDS = 0.05
AHEAD_CALLS_MAX = 256
AHEAD_CALL_BYTES_MAX = 64 << 10
# How often a call may lose its worker through no fault of its own, and how often its container may be killed.
LOSSES_MAX = 10
KILLS_MAX = 2
# A worker keeps blobs up to this size, beside those of its unfinished calls.
BLOB_BYTES_MAX = 1 << 30
PIECE_BYTES = 256 << 10

LOST = "Lost"


class Blob:
    """Calls with equal content share one instance."""

    __slots__ = ("__weakref__", "content", "digest")

    def __init__(self, digest: str, content: bytes) -> None:
        self.digest = digest
        self.content = content


@dataclasses.dataclass(frozen=True)
class Failure:
    """Why a call has neither returned nor raised. `error` is the exception for it, if no task is the cause."""

    reason: str
    message: str
    error: Exception | None = None


class Ticket(Protocol):
    """The caller's side of a call."""

    def begin(self, job: str, index: int) -> bool:
        """Precedes each attempt. Returns False if the call was cancelled."""

    def requeue(self) -> None:
        """It waits for a worker again."""


@dataclasses.dataclass(eq=False, slots=True)
class Call:
    ticket: Ticket
    kind: int
    function: bytes
    arguments: bytes
    blobs: tuple[Blob, ...]
    retries: int
    losses: int = 0
    kills: int = 0
    is_abandoned: bool = False


@dataclasses.dataclass(eq=False)
class Worker:
    """One task of a Job, through all the Pods that run it."""

    job: str
    index: int
    pod: str = ""
    calls: dict[int, Call] = dataclasses.field(default_factory=dict)
    # The calls of a Pod that was killed, while the next may get more memory.
    suspects: list[Call] = dataclasses.field(default_factory=list)
    kill: Failure | None = None
    memory: int = 0
    has_served: bool = False
    # It has said that it exits with 0.
    is_completing: bool = False
    # The rest belongs to the session.
    is_ready: bool = False
    output: list[bytes | memoryview] = dataclasses.field(default_factory=list)
    decoder: frames.Decoder = dataclasses.field(default_factory=frames.Decoder)
    function: bytes | None = None
    # Sizes by digest, the least recently used first.
    blobs: dict[str, int] = dataclasses.field(default_factory=dict)
    # How long its recent calls of `function` took.
    seconds: float = math.inf
    # The number of its latest call.
    last_used: int = 0


# Gets the kind and data of the last frame, or else a failure.
Settle = Callable[[Call, Worker | None, "tuple[int, bytes] | Failure"], None]


class Dispatcher:
    def __init__(self, settle: Settle, *, grows_memory: bool = False) -> None:
        self._settle = settle
        self._grows_memory = grows_memory
        self._numbers = itertools.count(1)
        self.queue: collections.deque[Call] = collections.deque()
        self.workers: list[Worker] = []

    def dispatch(self) -> None:
        """Idle workers come first, and of those the one that was used last, so that the others can end."""
        if not self.queue:
            return
        ready = [worker for worker in self.workers if worker.is_ready]
        for worker in sorted((worker for worker in ready if not worker.calls), key=lambda worker: -worker.last_used):
            while self.queue and not worker.calls:
                self._start(worker, self.queue.popleft())
        while ready := [worker for worker in ready if self.queue and self._takes_ahead(worker, self.queue[0])]:
            for worker in ready:
                if self.queue and self._takes_ahead(worker, self.queue[0]):
                    self._start(worker, self.queue.popleft())

    def open(self, worker: Worker, pod: str) -> None:
        if worker.pod not in ("", pod):
            self.lose(worker, Failure(LOST, "its Pod was replaced"))
        self.close(worker)
        worker.pod = pod

    def close(self, worker: Worker) -> None:
        """The worker keeps its calls, and says in its next session which of them it has."""
        worker.is_ready = False
        worker.output.clear()
        worker.decoder = frames.Decoder()
        worker.function = None

    def receive(self, worker: Worker, data: bytes) -> None:
        again = []
        for kind, number, seconds, body in worker.decoder.feed(data):
            if kind == frames.HELLO:
                self._greet(worker, body)
            elif kind == frames.LEAVING:
                worker.is_ready = False
                worker.is_completing = number == 0
            elif kind != frames.HEARTBEAT:
                worker.output.append(frames.header(frames.ACKNOWLEDGE, number))
                # An outcome comes twice if its acknowledgement was lost.
                if (call := worker.calls.pop(number, None)) and self._conclude(worker, call, kind, seconds, body):
                    again.append(call)
        self._requeue(again)

    def lose(self, worker: Worker, failure: Failure) -> None:
        """The worker's Pod has ended. Unless the reason is LOST, one of its calls may be to blame."""
        self.close(worker)
        worker.pod = ""
        calls = list(worker.calls.values())
        worker.calls.clear()
        if failure.reason == LOST:
            self._requeue([call for call in calls if self._count_loss(worker, call, failure.message)])
        else:
            worker.suspects += calls
            worker.kill = failure
            if not self._grows_memory:
                self._blame_suspects(worker)

    def remove(self, worker: Worker, failure: Failure) -> None:
        """No further Pod will run the worker's task."""
        self.lose(worker, failure)
        self._blame_suspects(worker)
        self.workers.remove(worker)

    def fail(self, workers: Iterable[Worker], failure: Failure) -> None:
        """Fails the queued calls and those of these workers."""
        failed: list[tuple[Call, Worker | None]] = []
        for worker in workers:
            failed += ((call, worker) for call in (*worker.calls.values(), *worker.suspects))
            worker.calls.clear()
            worker.suspects.clear()
        while self.queue:
            failed.append((self.queue.popleft(), None))
        for call, owner in failed:
            self._settle(call, owner, failure)

    def abandon(self, tickets: set[Ticket]) -> None:
        """Stops these calls, even running ones. They are not settled."""
        for call in (*self.queue, *(call for worker in self.workers for call in worker.suspects)):
            call.is_abandoned |= call.ticket in tickets
        for worker in self.workers:
            for number, call in worker.calls.items():
                if call.ticket in tickets:
                    call.is_abandoned = True
                    if worker.is_ready:
                        worker.output.append(frames.header(frames.KILL, number))

    def _takes_ahead(self, worker: Worker, call: Call) -> bool:
        return (
            len(worker.calls) < AHEAD_CALLS_MAX
            and len(worker.calls) * worker.seconds < AHEAD_SECONDS
            and call.function == worker.function
            and len(call.arguments) <= AHEAD_CALL_BYTES_MAX
            and not call.kills
            and all(blob.digest in worker.blobs for blob in call.blobs)
        )

    def _start(self, worker: Worker, call: Call) -> None:
        if call.is_abandoned or not call.ticket.begin(worker.job, worker.index):
            return
        number = worker.last_used = next(self._numbers)
        worker.calls[number] = call
        if call.blobs:
            self._send_blobs(worker, call)
        if call.function != worker.function:
            worker.function = call.function
            worker.seconds = math.inf
            worker.output += frames.header(frames.FUNCTION, 0, len(call.function)), call.function
        if call.kills:
            # It runs alone, so that a second kill is its own.
            worker.seconds = math.inf
        worker.output += frames.header(call.kind, number, len(call.arguments)), call.arguments

    def _send_blobs(self, worker: Worker, call: Call) -> None:
        for blob in call.blobs:
            if worker.blobs.pop(blob.digest, None) is None:
                for start in range(0, len(blob.content), PIECE_BYTES):
                    piece = memoryview(blob.content)[start : start + PIECE_BYTES]
                    worker.output += frames.header(frames.PIECE, 0, len(piece)), piece
                worker.output.append(frames.encode(frames.BLOB, 0, blob.digest.encode()))
            worker.blobs[blob.digest] = len(blob.content)
        if (excess := sum(worker.blobs.values()) - BLOB_BYTES_MAX) > 0:
            used = {blob.digest for held in worker.calls.values() for blob in held.blobs}
            for digest in [digest for digest in worker.blobs if digest not in used]:
                if excess > 0:
                    excess -= worker.blobs.pop(digest)
                    worker.output.append(frames.encode(frames.DROP, 0, digest.encode()))

    def _greet(self, worker: Worker, body: bytes) -> None:
        held, digests, memory = marshal.loads(body)
        worker.is_ready = worker.has_served = True
        worker.blobs = {digest: size for digest, size in worker.blobs.items() if digest in digests}
        unsent = sorted(worker.calls.keys() - set(held))
        self._requeue([worker.calls.pop(number) for number in unsent])
        worker.output += (frames.header(frames.KILL, number) for number, call in worker.calls.items() if call.is_abandoned)
        if memory > worker.memory:
            # Another worker could be too small again.
            while worker.suspects:
                self._start(worker, worker.suspects.pop(0))
        self._blame_suspects(worker)
        worker.memory = memory

    def _conclude(self, worker: Worker, call: Call, kind: int, seconds: float, body: bytes) -> bool:
        """Returns whether the call runs again."""
        if kind in (frames.RETURNED, frames.RAISED):
            is_unknown = worker.seconds == math.inf
            worker.seconds = seconds if is_unknown else max(seconds, (worker.seconds + seconds) / 2)
        else:
            worker.seconds = math.inf
        if call.is_abandoned:
            return False
        if kind == frames.RELEASED:
            return True
        if kind == frames.STOPPED:
            return self._count_loss(worker, call, "it was told to stop, as by a drain, a preemption or a queue's run time limit")
        if kind == frames.RETURNED:
            self._settle(call, worker, (kind, body))
            return False
        if kind == frames.CRASHED:
            return self._retry(worker, call, Failure("Error", f"its process {body.decode()}"))
        if kind == frames.TIMED_OUT:
            return self._retry(worker, call, Failure("RunDeadlineExceeded", "it ran for longer than task_timeout="))
        return self._retry(worker, call, (kind, body))

    def _retry(self, worker: Worker, call: Call, outcome: "tuple[int, bytes] | Failure") -> bool:
        if not call.retries:
            self._settle(call, worker, outcome)
            return False
        call.retries -= 1
        return True

    def _count_loss(self, worker: Worker, call: Call, cause: str) -> bool:
        call.losses += 1
        if call.losses <= LOSSES_MAX:
            return True
        self._settle(call, worker, Failure(LOST, f"it has lost its worker {call.losses} times, the last because {cause}"))
        return False

    def _blame_suspects(self, worker: Worker) -> None:
        """The first kill may be due to another call, or to the memory of earlier ones."""
        again = []
        suspects, worker.suspects = worker.suspects, []
        for call in suspects:
            call.kills += 1
            if call.kills < KILLS_MAX or (worker.kill and self._retry(worker, call, worker.kill)):
                again.append(call)
        self._requeue(again)

    def _requeue(self, calls: list[Call]) -> None:
        self.queue.extendleft(reversed(calls))
        for call in calls:
            call.ticket.requeue()
