"""Tells when a global was bound to another object. A worker may have changed its copy of the old one, even if the two are equal."""

import threading
import weakref
from collections.abc import Callable


class Bindings:
    def __init__(self) -> None:
        self._lock = threading.Lock()
        # By name: what returns the object, and how many objects the name has had before.
        self._latest: dict[str, tuple[Callable[[], object], int]] = {}

    def generation(self, name: str, value: object) -> int:
        with self._lock:
            generation = 0
            if name in self._latest:
                reference, generation = self._latest[name]
                generation += reference() is not value
            self._latest[name] = reference_to(value), generation
            return generation


def reference_to(value: object) -> Callable[[], object]:
    """An `id` would not do, because a new object can get that of a freed one."""
    try:
        return weakref.ref(value)
    except TypeError:
        return lambda: value


bindings = Bindings()
