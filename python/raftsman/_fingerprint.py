"""Digests that are the same in another process. Values that differ never get the same one.

A pickle also depends on line numbers, the order of sets, which equal strings are one object, and memory layout.
The script's globals and classes count only with their names here.
"""

import hashlib
import sys
import types
from typing import Any

from . import _code
from ._classes import stable_repr
from ._pickler import Pickler

CODE_ATTRIBUTES = (
    "co_name",
    "co_code",
    "co_consts",
    "co_names",
    "co_varnames",
    "co_freevars",
    "co_cellvars",
    "co_argcount",
    "co_posonlyargcount",
    "co_kwonlyargcount",
    "co_flags",
    "co_exceptiontable",
)
UNCHANGED_TYPES = frozenset({type(None), bool, int, list, dict})


def fingerprint(value: object, is_definition: bool = False) -> bytes:
    pickler = CanonicalPickler(is_definition)
    pickler.dump(value)
    digest = hashlib.sha256(pickler.output.getvalue())
    for buffer in pickler.output.buffers:
        digest.update(hashlib.sha256(buffer.raw()).digest())
    return digest.digest()


class CanonicalPickler(Pickler):
    """Its pickles cannot be loaded."""

    def __init__(self, is_definition: bool) -> None:
        super().__init__(is_definition)
        self.strings: dict[str, str] = {}
        # By `id`, each with its object. The memo then shows which mutable objects are the same one.
        self.forms: dict[int, tuple[object, object]] = {}

    def code_arguments(self, code: types.CodeType) -> tuple[object, str]:
        return code, ""

    def persistent_id(self, value: Any) -> object:
        kind = type(value)
        if kind in UNCHANGED_TYPES:
            return None
        if kind is str:
            return self.strings.setdefault(value, value)
        if kind is float:
            return None if value == value else ["nan"]
        if kind is bytes:
            return ["bytes", hashlib.sha256(value).hexdigest()]
        if kind is tuple:
            return ["tuple", *value]
        if kind is frozenset:
            return ["frozenset", *sorted(value, key=stable_repr)]
        if kind is types.CodeType:
            return ["code", *(getattr(value, name, None) for name in CODE_ATTRIBUTES)]
        if (numpy := sys.modules.get("numpy")) and issubclass(kind, numpy.dtype) and is_described_by_repr(value):
            return ["dtype", repr(value)]
        if id(value) not in self.forms:
            self.forms[id(value)] = (canonical_form(value), value)
        return self.forms[id(value)][0]


def is_described_by_repr(dtype: Any) -> bool:
    return dtype.metadata is None and dtype.names is None


def canonical_form(value: Any) -> list[object] | None:
    kind = type(value)
    if kind is set:
        return ["set", *sorted(value, key=stable_repr)]
    if kind is types.FunctionType and _code.is_sent_by_name(value) and not value.__module__.startswith("raftsman."):
        return ["function", value.__module__, value.__qualname__, value.__code__]
    if (numpy := sys.modules.get("numpy")) and kind is numpy.ndarray:
        return ["array", value.dtype, value.shape, array_content(numpy, value)]
    if pandas := sys.modules.get("pandas"):
        if kind is pandas.DataFrame:
            columns = [column.array for _, column in value.items()]
            return ["frame", value.columns, value.index, columns, value.attrs, value.flags.allows_duplicate_labels]
        if kind is pandas.Series:
            return ["series", value.name, value.index, value.array, value.attrs, value.flags.allows_duplicate_labels]
    return None


def array_content(numpy: Any, array: Any) -> object:
    if array.dtype.hasobject:
        return array.tolist()
    if array.dtype.kind == "f" and (is_nan := numpy.isnan(array)).any():
        # A NaN has a sign and a payload.
        array = numpy.where(is_nan, array.dtype.type("nan"), array)
    return hashlib.sha256(numpy.ascontiguousarray(array).reshape(-1).view("u1")).hexdigest() if array.nbytes else ""
