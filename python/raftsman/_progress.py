"""One line of progress for long work, in a terminal or a notebook."""

import atexit
import os
import sys
import threading
from contextlib import suppress
from typing import Any

# The notebook output that short work has left empty, by cell. A loop of short calls reuses it.
_unused: dict[int, Any] = {}


def current_cell() -> int | None:
    """The number of the notebook's running cell."""
    with suppress(Exception):
        shell = sys.modules["IPython"].get_ipython() if "IPython" in sys.modules else None
        if shell is not None and hasattr(shell, "kernel"):
            return int(shell.execution_count)
    return None


class Progress:
    """Create it on the user's thread. Any thread may update or close it, and a broken display never raises."""

    def __init__(self, delay: float = 2.0, interval: float = 0.25) -> None:
        self._state = (0, 0, 0, "", "", "", 0)
        self._shown = ""
        self._closed = threading.Event()
        self._lock = threading.RLock()
        self._pid = os.getpid()
        self._terminal = sys.stderr
        self._output: Any = None
        self.is_visible = False
        with suppress(Exception):
            if (cell := current_cell()) is not None:
                # An output that a thread creates later would appear under whichever cell runs then.
                display = sys.modules["IPython.display"].display
                self._cell = cell
                self._output = _unused.pop(self._cell, None) or display({}, raw=True, display_id=True)
            elif not self._terminal.isatty() or os.environ.get("TERM") == "dumb":
                return
            threading.Thread(target=self._run, args=(delay, interval), name="raftsman-progress", daemon=True).start()
            atexit.register(self.close)
            self.is_visible = True

    def update(
        self, done: int, failed: int, total: int, waiting: str = "", *, jobs: str = "", error: str = "", cancelled: int = 0
    ) -> None:
        """Counts calls. `done` includes `failed` and `cancelled`, and `error` is the first exception."""
        self._state = (done, failed, total, waiting, jobs, error, cancelled)

    def clear(self) -> None:
        """Makes room for a message in a terminal. The line returns below it."""
        with self._lock, suppress(Exception):
            if self._shown and self._output is None and not self._closed.is_set():
                self._shown = ""
                print("\r\x1b[K", end="", file=self._terminal, flush=True)

    def close(self) -> None:
        """Leaves the last state on the screen, if any was shown."""
        # A forked child may have inherited the lock while it was held.
        if os.getpid() != self._pid:
            return
        atexit.unregister(self.close)
        with self._lock:
            if self._shown:
                self._draw(end="\n")
            elif self._output is not None and not self._closed.is_set():
                _unused.clear()
                _unused[self._cell] = self._output
            self._closed.set()

    def _run(self, delay: float, interval: float) -> None:
        while not self._closed.wait(delay):
            self._draw()
            delay = interval

    def _draw(self, end: str = "") -> None:
        with self._lock, suppress(Exception):
            text = _describe(*self._state)
            if self._closed.is_set() or (text == self._shown and not end):
                return
            self._shown = text
            if self._output is not None:
                self._output.update({"text/plain": text}, raw=True)
            else:
                # A line that wraps cannot be redrawn.
                width = os.get_terminal_size(self._terminal.fileno()).columns or 80
                print(f"\r{text[: width - 1]}\x1b[K", end=end, file=self._terminal, flush=True)


def _describe(done: int, failed: int, total: int, waiting: str, jobs: str, error: str, cancelled: int) -> str:
    text = f"{jobs}: " if jobs else ""
    text += f"{done:,}/{total:,} calls done"
    text += f", {failed:,} failed" if failed else ""
    text += f" ({error})" if error else ""
    text += f", {cancelled:,} cancelled" if cancelled else ""
    text += f"; {waiting}" if waiting and done < total else ""
    return "".join(character if character.isprintable() else " " for character in text)
