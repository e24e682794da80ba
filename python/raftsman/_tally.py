"""Counts the calls that share a progress line, and shows their first exception."""

import textwrap
import threading
import traceback

from ._cli import notify
from ._progress import Progress, current_cell

# Of an exception's text, in the progress line and in the message.
SHORT_CHARACTERS = 100
LONG_CHARACTERS = 2_000


class Tally:
    """Create it on the user's thread. It ends when all its calls have."""

    def __init__(self, shows_progress: bool) -> None:
        self.cell = current_cell()
        self._progress = Progress() if shows_progress else None
        self._lock = threading.RLock()
        self._done = self._failed = self._cancelled = self._total = 0
        # Why each unfinished Job waits.
        self._jobs: dict[str, str] = {}
        self._label = self._waiting = self._error = ""
        self._has_shown_failure = False
        self._has_ended = False

    @property
    def is_visible(self) -> bool:
        return bool(self._progress and self._progress.is_visible)

    def unfinished_jobs(self) -> list[str]:
        with self._lock:
            return list(self._jobs)

    def add(self, calls: int) -> bool:
        """Returns False if it is too late."""
        with self._lock:
            if not self._has_ended:
                self._total += calls
                self._update()
            return not self._has_ended

    def describe(self, job: str, waiting: str | None) -> None:
        """None: the Job has no unfinished call."""
        with self._lock:
            if waiting is None:
                self._jobs.pop(job, None)
            else:
                self._jobs[job] = waiting
            if self._jobs:
                more = f" and {len(self._jobs) - 1:,} more" if len(self._jobs) > 1 else ""
                self._label = next(iter(self._jobs)) + more
            self._waiting = next(filter(None, self._jobs.values()), "")
            self._update()

    def end(self, calls: int, *, failed: int, cancelled: int) -> None:
        with self._lock:
            self._done += calls
            self._failed += failed
            self._cancelled += cancelled
            self._update()
            if self._done == self._total:
                self._has_ended = True
                self.hide()

    def show_failure(self, place: str, error: BaseException, advice: str = "") -> None:
        """Shows only the first, and only if the caller may be waiting for other calls."""
        with self._lock:
            if self._has_shown_failure or self._has_ended:
                return
            self._has_shown_failure = True
            text = "".join(traceback.format_exception_only(error)).strip()
            self._error = textwrap.shorten(text.partition("\n")[0][:LONG_CHARACTERS], SHORT_CHARACTERS)
            self._update()
            self.notify(f"{place} has failed: {text[:LONG_CHARACTERS]}" + (f"\nraftsman: {advice}" if advice else ""))

    def notify(self, message: str) -> None:
        if self._progress:
            self._progress.clear()
        notify(message)

    def hide(self) -> None:
        if self._progress:
            self._progress.close()

    def _update(self) -> None:
        if self._progress:
            self._progress.update(
                self._done, self._failed, self._total, self._waiting, jobs=self._label, error=self._error, cancelled=self._cancelled
            )
