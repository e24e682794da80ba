"""A backend of joblib 1.3 or later, which runs its batches on an executor's warm workers."""

import concurrent.futures
import threading
from collections.abc import Callable, Iterable
from typing import Any

from joblib._parallel_backends import AutoBatchingMixin, ParallelBackendBase  # type: ignore[import-not-found, unused-ignore]

from ._future import Future

Callback = Callable[[concurrent.futures.Future[Any]], object]


class Backend(AutoBatchingMixin, ParallelBackendBase):  # type: ignore[misc]
    supports_retrieve_callback = True
    supports_timeout = True
    # A library that leaves `n_jobs` unset uses all workers.
    default_n_jobs = -1

    def __init__(
        self, executor: concurrent.futures.Executor, workers: int, stop: Callable[[Iterable[Future[Any]]], None]
    ) -> None:
        super().__init__()
        self._executor = executor
        self._workers = workers
        self._stop = stop
        self._lock = threading.Lock()
        # Each unfinished batch, and the `Parallel` that has submitted it. Several may share the backend.
        self._owners: dict[Any, object] = {}

    def effective_n_jobs(self, n_jobs: int | None) -> int:
        if n_jobs == 0:
            raise ValueError("n_jobs == 0 in Parallel has no meaning")
        if n_jobs is not None and n_jobs > 0:
            return n_jobs
        # With 1, joblib would run the calls in this process.
        return max(self._workers + 1 + (n_jobs or -1), 2)

    def configure(self, n_jobs: int | None = 1, parallel: object = None, **_: object) -> int:
        self.parallel = parallel
        self.reset_batch_stats()
        return self.effective_n_jobs(n_jobs)

    def submit(self, func: Callable[[], object], callback: Callback | None = None) -> concurrent.futures.Future[Any]:
        try:
            future = self._executor.submit(func)
        except Exception as error:
            # joblib also submits from callbacks, where it would never see the exception.
            future = concurrent.futures.Future()
            future.set_exception(error)
        with self._lock:
            self._owners[future] = getattr(callback, "parallel", None)
        future.add_done_callback(self._forget)
        if callback:
            future.add_done_callback(callback)
        return future

    # Its name before joblib 1.5.
    apply_async = submit

    def retrieve_result_callback(self, future: concurrent.futures.Future[Any]) -> Any:
        return future.result()

    def abort_everything(self, ensure_ready: bool = True) -> None:
        """joblib does not say which `Parallel` it means, but has marked it."""
        with self._lock:
            futures = [future for future, owner in self._owners.items() if getattr(owner, "_aborting", True)]
        self._stop(futures)

    def _forget(self, future: concurrent.futures.Future[Any]) -> None:
        with self._lock:
            del self._owners[future]
