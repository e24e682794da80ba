"""Packs functions and arguments for the nodes. `_task/script.py` has the format."""

import functools
import inspect
import io
import marshal
import pickle
import types
from collections.abc import Mapping
from typing import NamedTuple

from . import _blobs, _code, _function_cache, _large_parts
from ._definitions import DefinitionError, Definitions
from ._pickler import Call, FutureError, Needs, Pickler, is_library_wrapper, is_script_function
from ._task.pickling import PlainPickler
from ._task.script import MARSHAL_VERSION, Script
from ._unpickling import Outcome, load_exception, load_result

__all__ = ["Outcome", "Packed", "Packer", "check_function", "check_initializer", "load_exception", "load_result", "pack"]

NO_BLOBS: Mapping[str, bytes] = types.MappingProxyType({})
EMPTY_BUNDLE = Definitions().bundle(Needs(), {})
# The name of the global that stands for a function without one.
UNNAMED_FUNCTION = "<function>"
UNSUPPORTED_FUNCTIONS = {
    inspect.CO_COROUTINE: "is an `async def` function; use a plain function that calls `asyncio.run` on it",
    inspect.CO_ASYNC_GENERATOR: "is an asynchronous generator; use a plain function that returns a list",
    inspect.CO_GENERATOR: "is a generator, which cannot be sent back; use a function that returns a list",
}


class Packed(NamedTuple):
    """A pickled value. `data` refers to its large parts by their hex digests, which are the keys of `blobs`."""

    data: bytes
    blobs: Mapping[str, bytes]


packed_functions: _function_cache.FunctionCache[Packed] = _function_cache.FunctionCache()


def pack(value: object, what: str) -> Packed:
    """A snapshot of a value, and of what it needs from the script. Errors call it `what`."""
    if type(value) is not types.FunctionType:
        return pack_plain(value) or Packer().pack_object(value, what)
    if (parts := _function_cache.parts_of(value)) is None:
        return Packer().pack_object(value, what)
    if (packed := packed_functions.get(value, parts)) is None:
        packed = Packer().pack_object(value, what)
        packed_functions.put(value, parts, packed)
    return packed


def pack_plain(value: object) -> Packed | None:
    """The fast path, for small values of the built-in types."""
    try:
        PlainPickler(buffer := io.BytesIO(), 5).dump(value)
    except Exception:
        return None
    return Packed(buffer.getvalue(), NO_BLOBS) if buffer.tell() < _blobs.BYTES_MIN else None


class Packer:
    """Packs values with one snapshot of the script. For many values, `shares_bundles` puts the definitions in blobs.

    Only the first value that needs such a blob then has it.
    """

    def __init__(self, shares_bundles: bool = False) -> None:
        self.definitions = Definitions()
        self._shares_bundles = shares_bundles
        self._bundles: dict[object, str] = {}

    def pack(self, value: object, what: str) -> Packed:
        return pack_plain(value) or self.pack_object(value, what)

    def pack_object(self, value: object, what: str) -> Packed:
        blobs: dict[str, bytes] = {}
        try:
            pickler = Pickler(is_definition=False)
            pickler.dump(value)
            if id(value) in pickler.functions_by_value and self.definitions.share_objects_with(pickler):
                pickler = dump_as_definition(value)
            elif pickler.output.tell() >= _blobs.BYTES_MIN:
                pickler = _large_parts.dump(value, blobs)
            pickled = pickler.finish(blobs)
            return Packed(marshal.dumps((self._bundle(pickler.needs, blobs), pickled), MARSHAL_VERSION), blobs)
        except Warning:
            raise
        except Exception as error:
            raise pickle.PicklingError(explain(error, what)) from error

    def _bundle(self, needs: Needs, blobs: dict[str, bytes]) -> bytes | str:
        if not (needs.globals or needs.classes or needs.codes):
            return EMPTY_BUNDLE
        if not self._shares_bundles:
            return _blobs.add_if_large(blobs, self.definitions.bundle(needs, blobs))
        key = (frozenset(needs.globals), frozenset(needs.classes), frozenset(needs.submodules), frozenset(needs.codes))
        if key not in self._bundles:
            self._bundles[key] = _blobs.add(blobs, self.definitions.bundle(needs, blobs))
        return self._bundles[key]


def dump_as_definition(function: object) -> Pickler:
    """Only definitions share objects with each other, such as a variable that a closure and a local class both use."""
    pickler = Pickler(is_definition=False)
    pickler.dump(Call(Script.get_global, (UNNAMED_FUNCTION,)))
    pickler.needs.globals[UNNAMED_FUNCTION] = {UNNAMED_FUNCTION: function}
    return pickler


def explain(error: BaseException, what: str) -> str:
    advice = "create files, locks and connections inside the function"
    if isinstance(error, DefinitionError) and error.__cause__:
        what = f"{error}, which is needed for {what}"
        advice = "create files and connections inside the function, or in the executor's initializer="
        error = error.__cause__
    if isinstance(error, FutureError):
        return f"cannot pickle {what}: a future cannot be sent to a call; pass its `result()` instead"
    return f"cannot pickle {what}: {error}; {advice}"


def underlying_function(function: object) -> object:
    """The function that runs when this object is called."""
    while not isinstance(function, types.FunctionType):
        if isinstance(function, functools.partial):
            function = function.func
        elif isinstance(function, types.MethodType):
            function = function.__func__
        else:
            return type(function).__call__
    return function


def check_function(function: object, what: str = "the function") -> None:
    """Raises TypeError for what cannot work as a call."""
    if not callable(function):
        raise TypeError(f"{what} is invalid: {type(function).__name__!r} object is not callable")
    if isinstance(underlying := underlying_function(function), types.FunctionType):
        for flag, problem in UNSUPPORTED_FUNCTIONS.items():
            if underlying.__code__.co_flags & flag:
                raise TypeError(f"{what} `{underlying.__qualname__}` {problem}")


def check_initializer(initializer: object) -> None:
    check_function(initializer, "the initializer")
    function = underlying_function(initializer)
    if not isinstance(function, types.FunctionType) or _code.is_sent_by_name(function):
        return
    assigned = _code.describe(function.__code__).assigned_globals
    if assigned and not is_script_function(function) and not is_library_wrapper(function):
        raise TypeError(
            f"the initializer `{function.__qualname__}` assigns the global `{min(assigned)}`, but it gets a copy of its "
            "module's globals, which no call would see; define it at the top level of a script or an uploaded module"
        )
