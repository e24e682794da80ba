"""One `raftsman job relay`, which carries the sessions of a Job's warm workers over its stdin and stdout."""

import collections
import contextlib
import dataclasses
import json
import os
import tempfile
from struct import Struct

from ._cli import Cli
from ._dispatch import Dispatcher, Failure, Worker
from ._task import frames, pipes

# Kind, session, and the length of the data that follows.
HEADER = Struct("<BII")
DATA, OPENED, CLOSED, GONE, SENT, PROBLEM = range(6)
INPUT, END = range(2)
# The relay queues at most this much for a session, so a slow worker neither fills its memory nor delays the others.
WINDOW_BYTES = 2 << 20
FRAME_BYTES = 256 << 10

# Hands the session's stdin and stdout to the worker; see `_task/serve_link.py`.
BRIDGE = f"""\
import os, socket, time
bridge = socket.socket(socket.AF_UNIX)
while bridge.connect_ex({frames.SOCKET!r}):
    time.sleep(0.05)
socket.send_fds(bridge, [b"+"], [0, 1])
os.close(0)
os.close(1)
bridge.recv(1)
"""
# With `--python`, the interpreter exists only once the task has installed its packages.
AFTER_INSTALLATION = f'until [ -S {frames.SOCKET} ]; do sleep 0.1 || sleep 1; done; exec /.task/venv/bin/python -ISc "$0"'


@dataclasses.dataclass
class Session:
    worker: Worker
    window: int = WINDOW_BYTES
    unsent: collections.deque[bytes | memoryview] = dataclasses.field(default_factory=collections.deque)


class Relay:
    def __init__(self, cli: Cli, name: str, uid: str, interpreter: str) -> None:
        command = ["sh", "-c", AFTER_INSTALLATION] if interpreter == "python" else [interpreter, "-ISc"]
        self._stderr = tempfile.TemporaryFile("w+", errors="replace")
        self._process = cli.start("relay", name, f"--uid={uid}", "--", *command, BRIDGE, stderr=self._stderr)
        assert self._process.stdin and self._process.stdout
        self.output = self._process.stdout.fileno()
        self.outbox = pipes.Outbox(self._process.stdin.fileno())
        self._buffer = bytearray()
        self._sessions: dict[int, Session] = {}
        self._is_ending = False
        # Why a worker cannot be reached.
        self.problem = ""

    def read(self, dispatcher: Dispatcher, workers: dict[int, Worker]) -> bool:
        """Passes on what has arrived. Returns False if the relay has ended."""
        data = os.read(self.output, pipes.READ_BYTES)
        self._buffer += data
        while len(self._buffer) >= HEADER.size:
            kind, number, length = HEADER.unpack_from(self._buffer)
            if len(self._buffer) < (end := HEADER.size + length):
                break
            body = bytes(self._buffer[HEADER.size : end])
            del self._buffer[:end]
            self._handle(dispatcher, workers, kind, number, body)
        return bool(data)

    def _handle(self, dispatcher: Dispatcher, workers: dict[int, Worker], kind: int, number: int, body: bytes) -> None:
        if kind == PROBLEM:
            self.problem = body.decode(errors="replace")
        elif kind in (OPENED, GONE):
            event = json.loads(body)
            worker = workers.get(event["index"])
            if worker and kind == OPENED:
                self.forget(worker)
                self._sessions[number] = Session(worker)
                dispatcher.open(worker, event["pod"])
            elif worker and worker.pod == event["pod"]:
                self.problem = ""
                self.forget(worker)
                dispatcher.lose(worker, Failure(event["cause"], event["message"]))
        elif session := self._sessions.get(number):
            if kind == DATA:
                self.problem = ""
                dispatcher.receive(session.worker, body)
            elif kind == SENT:
                session.window += int(body)
            elif kind == CLOSED:
                del self._sessions[number]
                dispatcher.close(session.worker)

    def forget(self, worker: Worker) -> None:
        """Ignores the rest of the worker's session."""
        self._sessions = {number: session for number, session in self._sessions.items() if session.worker is not worker}

    def flush(self) -> None:
        for number, session in self._sessions.items():
            if session.worker.output:
                session.unsent += session.worker.output
                session.worker.output.clear()
            while session.unsent and session.window > 0:
                data = take(session.unsent, FRAME_BYTES)
                session.window -= len(data)
                self.outbox.add(HEADER.pack(INPUT, number, len(data)), data)
        self.outbox.flush()

    def end(self) -> None:
        """The relay cancels its Job, unless that has finished, and exits. A fork of this process may hold its stdin open."""
        self._sessions.clear()
        if not self._is_ending:
            self.outbox.add(HEADER.pack(END, 0, 0))
        self._is_ending = True
        self.outbox.flush()

    def close(self) -> str:
        """Returns why it has ended, unless that was in order."""
        with contextlib.suppress(OSError), self._process:
            pass
        with self._stderr:
            self._stderr.seek(0)
            text = self._stderr.read().strip()
        return (text or f"`raftsman job relay` ended with {self._process.returncode}") if self._process.returncode else ""


def take(buffers: collections.deque[bytes | memoryview], limit: int) -> bytes:
    parts = []
    while buffers and limit:
        part = buffers.popleft()
        if len(part) > limit:
            buffers.appendleft(memoryview(part)[limit:])
            part = memoryview(part)[:limit]
        parts.append(part)
        limit -= len(part)
    return b"".join(parts)
