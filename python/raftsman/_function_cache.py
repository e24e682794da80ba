"""Tells that a function would be packed as before, several times faster than packing it.

That is possible if it leads only to objects that cannot change in place. Their identities then stand for the content.
"""

import operator
import sys
import types
import weakref
from typing import Any, Generic, TypeVar

from . import _code
from ._classes import annotations_of

T = TypeVar("T")

IMMUTABLE_TYPES = frozenset({type(None), bool, int, float, complex, str, bytes})
# Stands for a global that is not defined.
UNDEFINED = object()


class FunctionCache(Generic[T]):
    def __init__(self) -> None:
        self._entries: weakref.WeakKeyDictionary[types.FunctionType, tuple[list[object], int, T]]
        self._entries = weakref.WeakKeyDictionary()

    def get(self, function: types.FunctionType, parts: list[object]) -> T | None:
        if entry := self._entries.get(function):
            old_parts, modules, value = entry
            # A new submodule may be one that the node must import.
            if len(old_parts) == len(parts) and all(map(operator.is_, old_parts, parts)) and modules == len(sys.modules):
                return value
        return None

    def put(self, function: types.FunctionType, parts: list[object], value: T) -> None:
        self._entries[function] = (parts, len(sys.modules), value)


def parts_of(root: types.FunctionType) -> list[object] | None:
    """All that packing the function reads, or None if some of it can change in place."""
    parts: list[object] = []
    queue: list[Any] = [root]
    seen: set[types.FunctionType] = set()
    main = _code.main_namespace()
    for value in queue:
        kind = type(value)
        # The cache must not keep its key alive.
        parts.append(... if value is root else value)
        if kind in IMMUTABLE_TYPES or value is UNDEFINED or (kind is types.FunctionType and value in seen):
            continue
        if kind is tuple:
            queue += value
        elif kind is types.FunctionType and value.__globals__ is main:
            if value.__closure__ or value.__dict__ or not has_own_name(value, main):
                return None
            seen.add(value)
            parts += (value.__code__, value.__name__, value.__qualname__, value.__module__, value.__doc__)
            queue.append(value.__defaults__)
            for mapping in (value.__kwdefaults__ or {}, annotations_of(value)):
                parts += mapping
                queue += mapping.values()
            queue += [main.get(name, UNDEFINED) for name in _code.describe(value.__code__).globals]
        elif not is_imported(value):
            return None
    return parts


def has_own_name(function: types.FunctionType, main: _code.Namespace) -> bool:
    return function.__name__ == "<lambda>" or main.get(function.__qualname__) is function


def is_imported(value: Any) -> bool:
    if type(value) is types.ModuleType:
        return _code.is_importable(value.__name__)
    if type(value) is types.BuiltinFunctionType:
        return type(value.__self__) is types.ModuleType
    if type(value) is types.GenericAlias:
        return all(map(is_imported, (value.__origin__, *value.__args__)))
    return isinstance(value, (type, types.FunctionType)) and _code.is_sent_by_name(value)
