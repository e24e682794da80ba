"""Follows Jobs through one `raftsman job watch --stdin`, which is restarted if it dies."""

import contextlib
import json
import subprocess
import tempfile
import threading
import time
from collections.abc import Callable
from typing import Any

from ._cli import Cli

RESTARTS_MAX = 3
# A process that has lived this long resets the count of restarts.
STABLE_SECONDS = 60

Event = dict[str, Any]
Listener = Callable[[Event], None]


class Watch:
    """Listeners get the command's events, and `{"type": "lost", "message": ...}` if no more will come."""

    def __init__(self, cli: Cli) -> None:
        self._cli, self._lock = cli, threading.Lock()
        self._listeners: dict[str, list[Listener]] = {}
        self._process: subprocess.Popen[str] | None = None
        self._outage: threading.Timer | None = None
        self.lost: Event | None = None
        threading.Thread(target=self._run, name="raftsman-watch", daemon=True).start()

    def follow(self, request: str, listener: Listener) -> None:
        with self._lock:
            if not self.lost:
                self._listeners.setdefault(request, []).append(listener)
                return self._send(request)
        listener(self.lost)

    def close(self, message: str = "") -> None:
        with self._lock:
            self.lost = self.lost or {"type": "lost", "message": message}
            if self._process:
                self._process.kill()
            if self._outage:
                self._outage.cancel()
        self._dispatch(self.lost)

    def _send(self, request: str) -> None:
        # If the process has died, its successor gets the request.
        with contextlib.suppress(OSError, ValueError):
            if self._process and self._process.stdin:
                print(request, file=self._process.stdin, flush=True)

    def _run(self) -> None:
        deaths, message = 0, ""
        while not self.lost and deaths <= RESTARTS_MAX:
            time.sleep(0.2 * deaths)
            began = time.monotonic()
            try:
                message = self._read()
            except Exception as error:
                message = f"`raftsman job watch` failed: {error!r}"
            deaths = deaths + 1 if time.monotonic() - began < STABLE_SECONDS else 0
        self.close(message)

    def _read(self) -> str:
        """Returns why the process has ended."""
        with tempfile.TemporaryFile("w+", errors="replace") as stderr:
            with contextlib.suppress(BrokenPipeError), self._cli.start("watch", "--stdin", stderr=stderr) as process:
                with self._lock:
                    self._process = process
                    if self.lost:
                        process.kill()
                    for request in self._listeners:
                        self._send(request)
                for line in process.stdout or ():
                    self._dispatch(json.loads(line))
            stderr.seek(0)
            return stderr.read().strip() or f"`raftsman job watch` ended with {process.returncode}"

    def _dispatch(self, event: Event) -> None:
        with self._lock:
            self._time_outage(event)
            requests = [event["request"]] if event["type"] == "job" else self._listeners
            listeners = [listener for request in requests for listener in self._listeners.get(request, ())]
            if event.get("end"):
                self._listeners.pop(event["request"], None)
        for listener in listeners:
            listener(event)

    def _time_outage(self, event: Event) -> None:
        if event["type"] == "disconnected" and not self._outage and not self.lost:
            seconds = self._cli.outage_limit
            message = f"the cluster was unreachable for {seconds:g} s: {event['message']}"
            self._outage = threading.Timer(seconds, self.close, [message])
            self._outage.daemon = True
            self._outage.start()
        elif event["type"] in ("connected", "job") and self._outage:
            self._outage.cancel()
            self._outage = None
