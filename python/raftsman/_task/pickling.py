"""Dumps outcomes. It imports cloudpickle only for values that need it."""

import _pickle
import io
import marshal
import sys
import types

from . import rebuild
from .script import GLOBAL, SKELETON, Name, Script

TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import Any


class References:
    """Pickles the script's classes and functions as references, so that the caller gets its own."""

    def __init__(self) -> None:
        self.script: Script | None = None
        # If it is set, each reference has a copy of the definition. The client shares the copies of one origin.
        self.origin = ""
        self.bundles: dict[Name, bytes] = {}

    def reduce(self, value: object) -> "Any":
        if self.script is None:
            return NotImplemented
        if isinstance(value, type) and value in self.script.keys:
            name = (self.script.keys[value], SKELETON)
        elif type(value) is types.FunctionType and self.script.sent_globals.get(value.__qualname__) is value:
            name = (GLOBAL, value.__qualname__)
        else:
            return NotImplemented
        if self.origin and name not in self.bundles:
            self.bundles[name] = self.script.bundle_of(name)
        return Script.get_returned, (name, self.origin, self.bundles.get(name, b""))


references = References()


class PlainPickler(_pickle.Pickler):
    def reducer_override(self, value: object) -> "Any":
        """Is called for everything but the built-in scalars and containers."""
        raise NotImplementedError


def dumps(value: object) -> bytes:
    try:
        PlainPickler(buffer := io.BytesIO(), 5).dump(value)
    except NotImplementedError:
        buffer = io.BytesIO()
    else:
        return buffer.getvalue()
    from .result_pickler import ResultPickler

    ResultPickler(buffer).dump(value)
    return buffer.getvalue()


def publish_sources() -> None:
    """Has tracebacks show the source of the functions that were sent, and not what a file of that name has now."""
    import linecache

    files: dict[str, list[str]] = {}
    for (filename, first), source in rebuild.SOURCES.items():
        lines = files.setdefault(filename, [])
        own = [f"{line}\n" for line in source.split("\n")]
        end = first - 1 + len(own)
        lines += ["\n"] * (end - len(lines))
        lines[first - 1 : end] = own
    for filename, lines in files.items():
        linecache.cache[filename] = (0, None, lines, filename)


def log(error: BaseException) -> str:
    """Prints an exception's traceback, and returns it."""
    import contextlib
    import traceback

    publish_sources()
    frames = error.__traceback__ and error.__traceback__.tb_next
    text = "".join(traceback.format_exception(type(error), error, frames))
    with contextlib.suppress(OSError, ValueError):
        print(text, end="", file=sys.stderr, flush=True)
    return text


def report(error: BaseException, problem: str = "") -> bytes:
    """Logs an exception, and returns the data of its record. With `problem`, the caller gets a RemoteError."""
    import traceback

    text = log(error)
    summary = problem + "".join(traceback.format_exception_only(error)).strip()
    try:
        pickled = b"" if problem else dumps(error if round_trips(error) else (type(error), error.args, vars(error)))
    except Exception as cause:
        pickled, summary = b"", f"{summary} (this exception cannot be pickled: {cause})"
    return marshal.dumps((summary, text, pickled))


def round_trips(error: BaseException) -> bool:
    """Unpickling calls `__init__` with `args`, which fails or garbles the message if it takes other arguments."""
    import copy

    try:
        return str(copy.copy(error)) == str(error)
    except Exception:
        return False
