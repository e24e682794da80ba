"""Loads results, exceptions and stored arguments on the client, with the caller's own classes where it has them."""

import collections
import functools
import linecache
import marshal
import re
import threading
import warnings
from collections.abc import Callable
from typing import Any

from . import _classes, _code
from ._errors import RemoteError, RemoteTraceback
from ._task import script
from ._task.blobs import Blobs
from ._task.script import GLOBAL, Definition, Name, Pickled, Script

FRAME_WITHOUT_SOURCE = re.compile(r'^  File "(.+)", line (\d+), in .*\n(?!    )', re.MULTILINE)

Outcome = tuple[object, BaseException | None]

copies_lock = threading.RLock()


class Unpickler(script.Unpickler):
    def find_class(self, module: str, name: str) -> Any:
        found = super().find_class(module, name)
        if module.startswith("cloudpickle.") and name == "_class_setstate":
            # cloudpickle would replace the methods of the caller's class with copies that no longer see its globals.
            return lambda kind, state: _classes.is_in_script(kind) or found(kind, state)
        return found


class CallerScript(Script):
    """Changes nothing in the caller's script. What the caller lacks is rebuilt in a separate namespace."""

    unpickler_type = Unpickler

    def __init__(self, directories: list[str]) -> None:
        super().__init__({"__name__": "__main__"}, Blobs(directories))

    def get_class(self, key: str) -> type:
        return _classes.own_class(key) or super().get_class(key)

    def get_global(self, name: str) -> object:
        own = _code.main_namespace().get(name)
        is_namesake = getattr(own, "__module__", None) in _code.MAIN_MODULES and getattr(own, "__qualname__", None) == name
        return own if is_namesake else super().get_global(name)

    def is_due(self, name: Name, definition: Definition, replace: bool) -> bool:
        return (name[0] == GLOBAL or _classes.own_class(name[0]) is None) and super().is_due(name, definition, replace)

    def get_returned(self, name: Name, origin: str, bundle: bytes) -> object:
        try:
            return super().get_returned(name, origin, bundle)
        except KeyError:
            qualname = name[0].rpartition("@")[0] or name[1]
        if not bundle:
            raise LookupError(f"`{qualname}` was deleted or has changed since the call was submitted")
        if isinstance(_code.lookup(_code.main_namespace(), qualname), type):
            warnings.warn(
                f"the class `{qualname}` has other fields, members or bases than when the Job ran, "
                "so its results are instances of a copy of the old class",
                RuntimeWarning,
            )
        with copies_lock:
            keys = {owner for owner, _ in marshal.loads(bundle)[0] if owner != GLOBAL}
            copies = copies_from(origin, frozenset(filter(None, map(_classes.own_class, keys))))
            copies.install(bundle, replace=False)
            return Script.get_returned(copies, name, origin, bundle)


class StoredCalls(CallerScript):
    """Loads the arguments of a Job. Calls share their equal large parts, which could otherwise fill the memory."""

    def __init__(self, directory: str) -> None:
        super().__init__([directory])
        self._shared: dict[tuple[object, int], object] = {}
        self._uses: collections.Counter[object] = collections.Counter()

    def load(self, data: bytes, replace: bool = True) -> Any:
        self._uses.clear()
        return super().load(data, replace)

    def load_buffer(self, digest: str) -> object:
        return self._share(digest, lambda: bytearray(self.blobs.resolve(digest)))

    def load_part(self, pickled: Pickled) -> object:
        return self._share(pickled, functools.partial(super().load_part, pickled))

    def _share(self, content: object, load: Callable[[], object]) -> object:
        """Equal parts of one call stay separate objects."""
        self._uses[content] += 1
        key = (content, self._uses[content])
        if key not in self._shared:
            self._shared[key] = load()
        return self._shared[key]


@functools.lru_cache(maxsize=64)
def copies_from(_origin: str, _own_classes: frozenset[type]) -> CallerScript:
    """The copies refer to the classes that the caller has, so they last only as long as those do."""
    return CallerScript([])


# It never loads a definition, so threads can share it.
CALLER = CallerScript([])


def loads(data: bytes) -> object:
    return CALLER.unpickler((data, ())).load()


def load_result(data: bytes, place: str) -> Outcome:
    try:
        return loads(data), None
    except BaseException as cause:
        error = RemoteError(f"a result of {place} cannot be unpickled here: {cause!r}")
        error.__cause__ = cause
        return None, error


def load_exception(data: bytes, place: str) -> BaseException:
    summary, text, pickled = marshal.loads(data)
    try:
        loaded = loads(pickled) if pickled else None
        if isinstance(loaded, tuple):
            kind, args, attributes = loaded
            loaded = kind.__new__(kind)
            BaseException.__init__(loaded, *args)
            vars(loaded).update(attributes)
        # A future takes an exception that is false for a success.
        error = loaded if isinstance(loaded, BaseException) and loaded else RemoteError(summary)
    except BaseException as cause:
        error = RemoteError(f"{summary} (this exception cannot be unpickled here: {cause!r})")
    remote = RemoteTraceback(f"in {place}\n{FRAME_WITHOUT_SOURCE.sub(with_source, text).rstrip()}")
    # The exception may be a frozen dataclass.
    BaseException.__setattr__(error, "__cause__", remote)
    return error


def with_source(frame: re.Match[str]) -> str:
    """Only this process has the source of its script or notebook."""
    line = linecache.getline(frame[1], int(frame[2])).strip()
    return frame[0] + (line and f"    {line}\n")
