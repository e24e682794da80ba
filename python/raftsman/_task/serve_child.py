"""The process of a warm worker that runs the calls, one at a time, and the supervisor's handle on it."""

import contextlib
import io
import os
import signal
import sys
import time

from . import flags, frames, pickling, pipes, shutdown
from .session import Session

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable
    from typing import Any


class Child:
    """In the new process, the constructor calls `detach` and does not return."""

    def __init__(self, session: Session, detach: "Callable[[], None]") -> None:
        requests, to_child = os.pipe()
        self.output, replies = os.pipe()
        self.shared = flags.create()
        mask = signal.pthread_sigmask(signal.SIG_BLOCK, signal.valid_signals())
        self.pid = os.fork()
        # A call that is killed takes its subprocesses along. Either process may come first.
        with contextlib.suppress(OSError):
            os.setpgid(self.pid, self.pid)
        if not self.pid:
            detach()
            os.close(to_child)
            os.close(self.output)
            signal.pthread_sigmask(signal.SIG_SETMASK, mask)
            child_exit = shutdown.ChildExit(self.shared)
            try:
                run(session, open(requests, "rb"), open(replies, "wb"))
            finally:
                child_exit.begin()
            # A normal exit, which flushes the function's files and runs its exit handlers.
            sys.exit(0)
        signal.pthread_sigmask(signal.SIG_SETMASK, mask)
        os.close(requests)
        os.close(replies)
        os.set_blocking(self.output, False)
        self.outbox = pipes.Outbox(to_child)
        self.decoder = frames.Decoder()
        self.function: bytes | None = None
        self.is_ready = False

    def read(self) -> list[frames.Frame] | None:
        """The next frames that it has written. None: it has closed its pipe, and nothing is left."""
        received: list[frames.Frame] = []
        while True:
            try:
                data = os.read(self.output, pipes.READ_BYTES)
            except BlockingIOError:
                return received
            if not data:
                return received or None
            received += self.decoder.feed(data)
            if received:
                return received

    def close(self) -> None:
        """Follows its exit."""
        with contextlib.suppress(OSError):
            os.killpg(self.pid, signal.SIGKILL)
        os.close(self.output)
        os.close(self.outbox.descriptor)


def run(session: Session, requests: io.BufferedReader, replies: io.BufferedWriter) -> None:
    process = os.getpid()

    def reply(kind: int, number: int, data: bytes, seconds: float) -> None:
        if os.getpid() != process:
            # The function has forked, and only the parent may go on.
            sys.exit(0)
        replies.write(frames.header(kind, number, len(data), seconds))
        replies.write(data)
        replies.flush()

    failure = None
    try:
        session.prepare()
    except BaseException as error:
        failure = pickling.report(error)
    reply(frames.READY, 0, b"", 0)
    function = b""
    while header := requests.read(frames.HEADER.size):
        kind, number, _, length = frames.HEADER.unpack(header)
        data = requests.read(length)
        if kind == frames.EXIT:
            return
        if kind == frames.FUNCTION:
            function = data
        elif failure is not None:
            reply(frames.RAISED, number, failure, 0)
        else:
            began = time.monotonic()
            outcome, data = call(session, function, data, kind == frames.CHUNK, process)
            reply(outcome, number, data, time.monotonic() - began)


def call(session: Session, function_data: bytes, data: bytes, is_chunk: bool, process: int) -> tuple[int, bytes]:
    """Loads the function each time, so that its bound data is fresh, as in a process pool."""
    try:
        function = session.load(function_data)
        arguments = session.load(data)
        session.repeat_initializer_if_undone()
        result: Any = [function(*args) for args in arguments] if is_chunk else function(*arguments[0], **arguments[1])
    except BaseException as error:
        if os.getpid() != process:
            raise
        return frames.RAISED, pickling.report(error)
    try:
        return frames.RETURNED, pickling.dumps(result)
    except BaseException as error:
        return frames.RAISED, pickling.report(error, "the result cannot be pickled: ")
