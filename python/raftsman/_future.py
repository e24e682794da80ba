"""What the futures of Jobs and of warm workers have in common."""

import concurrent.futures
import traceback
from typing import TypeVar, cast

from ._pickling import Outcome

T = TypeVar("T")


class Future(concurrent.futures.Future[T]):
    """One call. `job` is the name of its Job, and `index` the index of its task."""

    def __init__(self, job: str, index: int) -> None:
        super().__init__()
        self.job = job
        self.index = index

    def cancel(self) -> bool:
        """Cancels a Job of one call, even if it is running, or a call that no warm worker has."""
        return self._cancel()

    def running(self) -> bool:
        """Whether this call is unfinished, and its Job has a running task or a warm worker has got it."""
        return self._is_running()

    def result(self, timeout: float | None = None) -> T:
        self.exception(timeout)
        try:
            return super().result()
        finally:
            # The exception's traceback would otherwise keep this future in a cycle.
            del self

    def exception(self, timeout: float | None = None) -> BaseException | None:
        try:
            return super().exception(timeout)
        except KeyboardInterrupt:
            # A notebook's kernel catches it, and runs no exit handler that could say what goes on.
            self._on_interrupt()
            raise

    def _cancel(self) -> bool:
        return super().cancel()

    def _is_running(self) -> bool:
        return super().running()

    def _on_interrupt(self) -> None:
        """The user has stopped waiting for it."""

    def _settle(self, outcome: Outcome | None) -> None:
        try:
            if outcome is None:
                super().cancel()
            elif outcome[1] is None:
                self.set_result(cast(T, outcome[0]))
            else:
                self.set_exception(outcome[1])
        except BaseException:
            # A callback has let the call's SystemExit through, which must not strand the other futures.
            traceback.print_exc()
        if outcome is None:
            # Only this wakes `wait` and `as_completed`.
            self.set_running_or_notify_cancel()
