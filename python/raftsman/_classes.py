"""Names the classes that are sent by value, and takes them apart.

A class's key is `QUALNAME@SHAPE`. It is the same in every process, and after a change to the methods, so instances
stay instances. A class that the script does not have under its name also gets `#NUMBER`.
"""

import abc
import collections
import enum
import hashlib
import re
import sys
import threading
import types
import weakref
from dataclasses import dataclass
from typing import Any

from ._code import MAIN_MODULES, is_sent_by_name, lookup, main_namespace

# Python creates these, or they depend on the process or on line numbers.
NOT_SENT = frozenset(
    {
        "__module__",
        "__slots__",
        "__orig_bases__",
        "__slotnames__",
        "__firstlineno__",
        "__static_attributes__",
        "__annotations__",
        "__annotations_cache__",
        "__annotate__",
        "__annotate_func__",
        "_abc_impl",
    }
)
ENUM_CONSTRUCTORS = frozenset({"__new__", "__new_member__", "_new_member_"})
MEMBER_BOOKKEEPING = frozenset({"_value_", "_name_", "__objclass__", "_sort_order_", "_inverted_"})
METHOD_TYPES = (types.FunctionType, classmethod, staticmethod, property)
SLOT_TYPES = (types.MemberDescriptorType, types.GetSetDescriptorType)
ADDRESS = re.compile(r" at 0x[0-9a-f]+")
IMMUTABLE_TYPE_FLAG = 1 << 8

sent: weakref.WeakValueDictionary[str, type] = weakref.WeakValueDictionary()
shapes: weakref.WeakKeyDictionary[type, str] = weakref.WeakKeyDictionary()
numbers: weakref.WeakKeyDictionary[type, int] = weakref.WeakKeyDictionary()
numbers_used: collections.Counter[str] = collections.Counter()
numbers_lock = threading.Lock()


@dataclass(frozen=True)
class Parts:
    """`skeleton` is for `rebuild.empty_class`, and `methods` for `Script._fill_class`."""

    skeleton: tuple[object, ...]
    methods: tuple[object, ...]
    data: dict[str, object]


def is_sent_by_value(cls: type) -> bool:
    return not cls.__flags__ & IMMUTABLE_TYPE_FLAG and not is_sent_by_name(cls)


def is_in_script(cls: type) -> bool:
    return cls.__module__ in MAIN_MODULES and lookup(main_namespace(), cls.__qualname__) is cls


def key_of(cls: type) -> str:
    if cls not in shapes:
        shapes[cls] = shape_of(cls)
    related = [key_of(base) if is_sent_by_value(base) else base.__qualname__ for base in (*cls.__bases__, type(cls))]
    key = f"{cls.__qualname__}@{hashlib.sha256(repr((shapes[cls], related)).encode()).hexdigest()[:12]}"
    if is_in_script(cls):
        return key
    with numbers_lock:
        if cls not in numbers:
            numbers[cls] = numbers_used[cls.__qualname__]
            numbers_used[cls.__qualname__] += 1
        return f"{key}#{numbers[cls]}"


def own_class(key: str) -> type | None:
    """The class that this process has for a key, if any."""
    named = lookup(main_namespace(), key.rpartition("@")[0])
    if isinstance(named, type) and (sent.get(key) is named or key_of(named) == key):
        return named
    return sent.get(key)


def shape_of(cls: type) -> str:
    """What gives the state of an instance its meaning."""
    attributes = vars(cls)
    members = {name: member._value_ for name, member in members_of(cls).items()}
    fields = list(attributes.get("__dataclass_fields__", ()))
    return stable_repr((cls.__module__, attributes.get("__slots__"), attributes.get("_fields"), fields, members))


def stable_repr(value: object, depth: int = 8) -> str:
    """Like `repr`, but the same in another process."""
    if depth and isinstance(value, (set, frozenset)):
        return repr(sorted(stable_repr(element, depth - 1) for element in value))
    if depth and isinstance(value, (list, tuple)):
        return f"[{', '.join(stable_repr(element, depth - 1) for element in value)}]"
    if depth and isinstance(value, dict):
        return stable_repr(list(value.items()), depth)
    if depth and type(value).__repr__ is object.__repr__ and hasattr(value, "__dict__"):
        return type(value).__qualname__ + stable_repr(vars(value), depth // 2)
    try:
        return ADDRESS.sub("", repr(value))
    except Exception:
        return type(value).__qualname__


def members_of(cls: type) -> dict[str, Any]:
    return dict(cls.__members__) if isinstance(cls, enum.EnumMeta) else {}


def annotations_of(definition: Any) -> dict[str, object]:
    if sys.version_info >= (3, 14):
        import annotationlib

        try:
            return dict(definition.__annotations__)
        except Exception:
            # They are evaluated only now, and may name what only a type checker imports.
            return annotationlib.get_annotations(definition, format=annotationlib.Format.STRING)
    if isinstance(definition, type):
        return dict(vars(definition).get("__annotations__", {}))
    return dict(definition.__annotations__)


def take_apart(cls: type) -> Parts:
    members = members_of(cls)
    methods: dict[str, object] = {}
    data: dict[str, object] = {}
    for name, value in vars(cls).copy().items():
        is_slot = isinstance(value, SLOT_TYPES) and value.__objclass__ is cls
        if name in NOT_SENT or name in members or is_slot or (members and is_enum_bookkeeping(name, value)):
            continue
        is_method = isinstance(value, METHOD_TYPES) or (name.startswith("__") and name.endswith("__"))
        (methods if is_method else data)[name] = value
    if "__dataclass_fields__" in methods and str(cls.__doc__).startswith(f"{cls.__name__}("):
        # This generated text has the `repr` of each default, which may depend on the process.
        methods["__doc__"] = None
    if annotations := annotations_of(cls):
        methods["__annotations__"] = annotations
    states = {
        name: {attribute: value for attribute, value in vars(member).items() if attribute not in MEMBER_BOOKKEEPING}
        for name, member in members.items()
    }
    return Parts(skeleton_of(cls), (methods, list(data), states, virtual_subclasses(cls)), data)


def is_enum_bookkeeping(name: str, value: object) -> bool:
    is_reserved = name.startswith("_") and name.endswith("_") and not name.startswith("__") and name != "_boundary_"
    return name in ENUM_CONSTRUCTORS or (is_reserved and not isinstance(value, METHOD_TYPES))


def skeleton_of(cls: type) -> tuple[object, ...]:
    attributes = vars(cls)
    body = {"__module__": cls.__module__, "__qualname__": cls.__qualname__}
    body |= {name: attributes[name] for name in ("__slots__", "__orig_bases__") if name in attributes}
    if isinstance(attributes.get("__dict__"), property):
        body["__dict__"] = attributes["__dict__"]
    members = {name: (member._value_, data_arguments(member)) for name, member in members_of(cls).items()}
    return type(cls), cls.__name__, cls.__bases__, body, members


def data_arguments(member: Any) -> tuple[object, ...]:
    """The arguments with which the data type of an enum, such as `int`, creates a member."""
    data_type = member._member_type_
    if hasattr(data_type, "__getnewargs__"):
        return tuple(data_type.__getnewargs__(member))
    return () if data_type.__new__ is object.__new__ else tuple(data_type.__reduce__(member)[1])


def virtual_subclasses(cls: type) -> list[type]:
    if not isinstance(cls, abc.ABCMeta):
        return []
    references = abc._get_dump(cls)[0]  # type: ignore[attr-defined]
    return sorted(filter(None, (reference() for reference in references)), key=repr)
