"""A warm worker's supervisor. It runs none of the user's code, so it responds while a call runs, and outlives a crash.

    client <-- serve_link --> waiting -> running -> outcomes
                                            |
                                       serve_child
"""

import collections
import contextlib
import marshal
import os
import select
import signal
import socket
import time

from . import frames, shutdown
from .serve_child import Child
from .serve_link import Blobs, Link
from .session import Session
from .worker import FORWARDED, describe

HEARTBEAT_SECONDS = 3.0
# Calls that wait behind one that has run this long go back to the client, which may have an idle worker.
RELEASE_SECONDS = 0.1
# An idle worker without a connection has nothing to lose. Its client may have been killed together with the relay.
DESERTED_SECONDS = 30.0
# For the last frames to reach the client, and for a bridge to introduce itself.
FLUSH_SECONDS = 5.0
# What a spawned process sends to get the running call.
ASK_FOR_CALL = b"?"


def main(directory: str, namespace: dict[str, object]) -> None:
    session = Session(directory, namespace, [frames.DIRECTORY])
    if namespace["__name__"] != "__main__":
        return adopt_spawned(session)
    os.makedirs(frames.DIRECTORY, exist_ok=True)
    os._exit(Supervisor(session).run())


def adopt_spawned(session: Session) -> None:
    """multiprocessing has spawned this process, and expects the caller's definitions in the main module."""
    session.adopt_spawned()
    with socket.socket(socket.AF_UNIX) as connection:
        # There is no socket yet if the initializer has spawned it.
        if connection.connect_ex(frames.SOCKET) == 0:
            connection.sendall(ASK_FOR_CALL)
            for data in marshal.loads(connection.makefile("rb").read()):
                session.load(data)


class Call:
    __slots__ = ("arguments", "function", "kind", "number", "started")

    def __init__(self, kind: int, number: int, function: bytes, arguments: bytes) -> None:
        self.kind = kind
        self.number = number
        self.function = function
        self.arguments = arguments
        self.started = 0.0


class Supervisor:
    def __init__(self, session: Session) -> None:
        self.session = session
        self.idle_limit, self.orphan_limit, self.call_limit = map(float, os.environ[frames.LIMITS].split())
        self.blobs = Blobs(frames.DIRECTORY)
        self.listener: socket.socket | None = None
        self.link: Link | None = None
        self.child: Child | None = None
        self.function = b""
        self.waiting: collections.deque[Call] = collections.deque()
        self.running: Call | None = None
        # The outcome of the running call if it was told to stop, whatever it then returns or raises.
        self.verdict: int | None = None
        self.outcomes: dict[int, tuple[bytes, bytes]] = {}
        # The exit code, once the worker is leaving.
        self.code: int | None = None
        self.has_had_client = False
        self.active_at = self.connected_at = self.heartbeat_at = time.monotonic()
        self.signals, self.wakeup = os.pipe2(os.O_NONBLOCK | os.O_CLOEXEC)
        signal.set_wakeup_fd(self.wakeup, warn_on_full_buffer=False)
        for number in (*FORWARDED, signal.SIGCHLD):
            signal.signal(number, lambda _number, _frame: None)

    def run(self) -> int:
        self.child = Child(self.session, self.detach)
        while self.code is None or self.running:
            self.start_next()
            self.wait(RELEASE_SECONDS / 2 if self.waiting else 0.5)
            self.check_time(time.monotonic())
        deadline = time.monotonic() + FLUSH_SECONDS
        while self.link and self.outcomes and time.monotonic() < deadline:
            self.wait(0.1)
        if self.link:
            self.link.outbox.flush()
        self.end_child()
        return self.code

    def detach(self) -> None:
        """Runs in a new child."""
        signal.set_wakeup_fd(-1)
        for number in (*FORWARDED, signal.SIGCHLD):
            signal.signal(number, signal.SIG_DFL)
        os.close(self.signals)
        os.close(self.wakeup)
        self.disconnect()
        if self.listener:
            self.listener.close()
        self.outcomes.clear()
        self.waiting.clear()

    def wait(self, seconds: float) -> None:
        """Handles whatever happens next."""
        link, child, listener = self.link, self.child, self.listener
        outboxes = [party.outbox for party in (child, link) if party]
        for outbox in outboxes:
            outbox.flush()
        readers = [self.signals]
        readers += [child.output] if child else []
        readers += [link.input, link.bridge.fileno()] if link else []
        readers += [listener.fileno()] if listener else []
        writers = [outbox.descriptor for outbox in outboxes if outbox.buffers]
        ready, writable, _ = select.select(readers, writers, [], seconds)
        if writable:
            self.active_at = time.monotonic()
        if child and child.output in ready:
            self.read_child(child)
        if link and link.bridge.fileno() in ready:
            self.disconnect()
        elif link and link.input in ready:
            self.read_link(link)
        if listener and listener.fileno() in ready:
            self.accept(listener)
        if self.signals in ready:
            for number in os.read(self.signals, 256):
                if number == signal.SIGCHLD:
                    self.reap()
                elif number in FORWARDED:
                    self.leave(128 + number, number)

    def check_time(self, now: float) -> None:
        if self.link or not self.listener:
            self.connected_at = now
        if self.running or self.waiting or not self.has_had_client:
            self.active_at = now
        if self.link and now - self.heartbeat_at >= HEARTBEAT_SECONDS:
            self.heartbeat_at = now
            self.send(frames.encode(frames.HEARTBEAT))
        if self.running and now - self.running.started >= RELEASE_SECONDS:
            self.release_waiting()
            is_timed = self.call_limit and self.verdict is None and self.child and self.child.is_ready
            if is_timed and now - self.running.started >= self.call_limit:
                self.stop_running(frames.TIMED_OUT, signal.SIGKILL)
        if self.code is not None:
            return
        if now - self.connected_at >= self.orphan_limit:
            shutdown.log(f"the worker ends, because it has had no connection to its client for {self.orphan_limit:g} s")
            self.leave(1, signal.SIGKILL)
        elif now - self.active_at >= self.allowed_idle_seconds(now):
            self.leave(0, signal.SIGKILL)

    def allowed_idle_seconds(self, now: float) -> float:
        if self.outcomes:
            # A client that is suspended keeps its connection, but acknowledges nothing.
            return max(self.idle_limit, self.orphan_limit)
        is_deserted = now - self.connected_at >= DESERTED_SECONDS
        return min(self.idle_limit, DESERTED_SECONDS) if is_deserted else self.idle_limit

    def leave(self, code: int, number: int) -> None:
        """`number` is the signal for a call that still runs."""
        if self.code is None:
            self.code = code
            self.send(frames.encode(frames.LEAVING, self.code))
        self.release_waiting()
        self.stop_running(frames.STOPPED, number)

    # The client.

    def accept(self, listener: socket.socket) -> None:
        connection, _ = listener.accept()
        connection.settimeout(FLUSH_SECONDS)
        descriptors: list[int] = []
        with contextlib.suppress(OSError):
            request, descriptors, _, _ = socket.recv_fds(connection, 1, 2)
            if request == ASK_FOR_CALL:
                connection.sendall(marshal.dumps((self.running.function, self.running.arguments) if self.running else ()))
        if len(descriptors) != 2:
            return connection.close()
        self.disconnect()
        self.link = Link(connection, *descriptors)
        self.has_had_client = True
        held = [*self.outcomes, *(call.number for call in (*self.waiting, self.running) if call)]
        memory = int(os.environ.get("JOB_MEMORY_MIB", 0))
        self.send(frames.encode(frames.HELLO, 0, marshal.dumps((held, self.blobs.digests, memory))))
        if self.code is not None:
            self.send(frames.encode(frames.LEAVING, self.code))
        for outcome in self.outcomes.values():
            self.send(*outcome)

    def disconnect(self) -> None:
        if self.link:
            self.link.close()
            self.link = None
        self.blobs.abandon()

    def send(self, *buffers: bytes) -> None:
        if self.link:
            self.link.outbox.add(*buffers)

    def read_link(self, link: Link) -> None:
        received = link.read()
        if received is None:
            return self.disconnect()
        self.active_at = time.monotonic()
        for kind, number, _, data in received:
            if kind == frames.ACKNOWLEDGE:
                self.outcomes.pop(number, None)
            elif kind in (frames.CALL, frames.CHUNK):
                self.waiting.append(Call(kind, number, self.function, data))
            elif kind == frames.FUNCTION:
                self.function = data
            elif kind == frames.PIECE:
                self.blobs.append(data)
            elif kind == frames.BLOB:
                self.blobs.finish(data.decode())
            elif kind == frames.DROP:
                self.blobs.drop(data.decode())
            elif kind == frames.KILL:
                self.release_waiting()
                if self.running and self.running.number == number:
                    self.stop_running(frames.STOPPED, signal.SIGKILL)
            elif kind == frames.EXIT:
                self.leave(0, signal.SIGKILL)
        if self.code is not None:
            self.release_waiting()

    def record(self, kind: int, number: int, data: bytes = b"", seconds: float = 0.0) -> None:
        outcome = self.outcomes[number] = frames.header(kind, number, len(data), seconds), data
        self.send(*outcome)

    def release_waiting(self) -> None:
        while self.waiting:
            self.record(frames.RELEASED, self.waiting.popleft().number)

    # The child.

    def start_next(self) -> None:
        if self.running or not self.waiting:
            return
        child = self.child = self.child or Child(self.session, self.detach)
        call = self.running = self.waiting.popleft()
        call.started = time.monotonic()
        if child.function is not call.function:
            child.function = call.function
            child.outbox.add(frames.header(frames.FUNCTION, 0, len(call.function)), call.function)
        child.outbox.add(frames.header(call.kind, call.number, len(call.arguments)), call.arguments)

    def stop_running(self, verdict: int, number: int) -> None:
        """Spares a call that has begun to report its outcome."""
        if self.running and self.child:
            self.read_child(self.child)
        if self.running and self.child and not self.child.decoder.buffer:
            self.verdict = verdict
            os.kill(self.child.pid, number)
            if number == signal.SIGKILL:
                # Otherwise the next call could go to the dying process.
                self.on_exit(self.child, os.waitpid(self.child.pid, 0)[1])

    def read_child(self, child: Child) -> None:
        received = child.read()
        if received is None:
            # It is exiting, or the function has closed the pipe. SIGCHLD ends this pause.
            select.select([self.signals], [], [], RELEASE_SECONDS)
        for kind, _, seconds, data in received or ():
            if kind == frames.READY:
                child.is_ready = True
                self.on_ready()
            else:
                self.finish(kind, data, seconds)

    def on_ready(self) -> None:
        """The client can connect only now, so that no call waits for the first initializer."""
        if self.running:
            self.running.started = time.monotonic()
        if not self.listener:
            self.listener = socket.socket(socket.AF_UNIX)
            self.listener.bind(frames.SOCKET)
            self.listener.listen(64)

    def finish(self, kind: int, data: bytes, seconds: float) -> None:
        if self.running and self.verdict is not None:
            self.record(self.verdict, self.running.number)
        elif self.running:
            self.record(kind, self.running.number, data, seconds)
        self.running = self.verdict = None

    def reap(self) -> None:
        """As the container's first process, the supervisor also inherits orphans."""
        with contextlib.suppress(ChildProcessError):
            while (exited := os.waitpid(-1, os.WNOHANG))[0]:
                if self.child and exited[0] == self.child.pid:
                    self.read_child(self.child)
                    self.on_exit(self.child, exited[1])

    def on_exit(self, child: Child, status: int) -> None:
        code = os.waitstatus_to_exitcode(status)
        child.close()
        self.child = None
        if code == -signal.SIGKILL and self.verdict is None:
            # The rest of the container may be killed a moment later, and the next call would get the blame.
            self.running = None
            self.leave(128 + signal.SIGKILL, signal.SIGKILL)
        elif not self.listener:
            shutdown.log(f"the initializer's process {describe(code)}")
            self.leave(1, signal.SIGKILL)
        else:
            self.finish(frames.CRASHED, describe(code).encode(), 0)

    def end_child(self) -> None:
        if not self.child:
            return
        if not self.listener:
            # It still runs the initializer.
            return os.kill(self.child.pid, signal.SIGKILL)
        signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGCHLD])
        self.child.outbox.add(frames.encode(frames.EXIT))
        self.child.outbox.flush()
        shutdown.wait(self.child.pid, self.child.shared, os.path.dirname(frames.DIRECTORY))
