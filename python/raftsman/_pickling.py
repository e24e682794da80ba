"""Dumps calls, and loads what they returned or raised."""

import inspect
import io
import linecache
import marshal
import pickle
import re
import weakref
from collections.abc import Mapping
from types import CodeType
from typing import Any, NamedTuple

import cloudpickle  # type: ignore[import-untyped]

from ._errors import RemoteError, RemoteTraceback

FRAME_WITHOUT_SOURCE = re.compile(r'^  File "(.+)", line (\d+), in .*\n(?!    )', re.MULTILINE)

Outcome = tuple[object, BaseException | None]

sent_classes: weakref.WeakValueDictionary[int, type] = weakref.WeakValueDictionary()


class Packed(NamedTuple):
    """A pickled value. `data` refers to its large parts by their hex digests, which are the keys of `blobs`."""

    data: bytes
    blobs: Mapping[str, bytes]


class Pickler(cloudpickle.Pickler):  # type: ignore[misc]
    def reducer_override(self, value: object) -> object:
        if isinstance(value, type):
            sent_classes[id(value)] = value
        # cloudpickle drops the file's name, which tracebacks need.
        return (marshal.loads, (marshal.dumps(value),)) if type(value) is CodeType else super().reducer_override(value)


class Unpickler(pickle.Unpickler):
    def find_class(self, module: str, name: str) -> Any:
        found = super().find_class(module, name)
        if module.startswith("cloudpickle.") and name == "_class_setstate":
            # cloudpickle would replace the methods of the caller's class with copies that no longer see its globals.
            return lambda kind, state: id(kind) in sent_classes or found(kind, state)
        return found


def loads(data: bytes) -> object:
    return Unpickler(io.BytesIO(data)).load()


def dumps(value: object, what: str) -> bytes:
    try:
        Pickler(buffer := io.BytesIO()).dump(value)
        return buffer.getvalue()
    except Exception as error:
        advice = "create files, locks and connections inside the function"
        raise pickle.PicklingError(f"cannot pickle {what}: {error}; {advice}") from error


def pack(value: object, what: str) -> Packed:
    return Packed(dumps(value, what), {})


def check_function(function: object) -> None:
    if not callable(function):
        raise TypeError(f"{type(function).__name__!r} object is not callable")
    if inspect.iscoroutinefunction(function):
        raise TypeError("an `async def` function cannot be submitted; submit a function that calls `asyncio.run`")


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
