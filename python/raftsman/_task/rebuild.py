"""The functions with which pickles rebuild the functions and classes that were sent by value."""

import _thread
import marshal
import sys
import types

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable, Collection
    from typing import Any

# The source of each function, by file name and first line. The file on this node may be missing or have other text.
SOURCES: dict[tuple[str, int], str] = {}


def call(function: "Callable[..., object]", args: tuple[object, ...], kwargs: dict[str, object]) -> object:
    return function(*args, **kwargs)


def module(name: str) -> types.ModuleType:
    __import__(name)
    return sys.modules[name]


def module_attribute(module_name: str, name: str, *fallback: object) -> object:
    """With a fallback, the node need not have the module."""
    try:
        return getattr(module(module_name), name)
    except (ModuleNotFoundError, AttributeError):
        if fallback:
            return fallback[0]
        raise


def lock(is_reentrant: bool) -> object:
    return _thread.RLock() if is_reentrant else _thread.allocate_lock()


def cell() -> types.CellType:
    return types.CellType()


def fill_cell(empty: types.CellType, contents: tuple[object]) -> None:
    empty.cell_contents = contents[0]


def function(
    bytecode: bytes, source: str, namespace: dict[str, object], closure: tuple[types.CellType, ...] | None
) -> types.FunctionType:
    code = marshal.loads(bytecode)
    if source:
        SOURCES[code.co_filename, code.co_firstlineno] = source
    namespace.setdefault("__builtins__", __builtins__)
    return types.FunctionType(code, namespace, None, None, closure)


def set_attributes(target: object, attributes: dict[str, object]) -> None:
    for name, value in attributes.items():
        setattr(target, name, value)


def fill_function(empty: types.FunctionType, state: tuple[dict[str, object], dict[str, object]]) -> None:
    attributes, own_globals = state
    set_attributes(empty, attributes)
    empty.__globals__.update(own_globals)


def cached_function(wrapped: "Callable[..., object]", parameters: "dict[str, Any]") -> object:
    import functools

    return functools.lru_cache(**parameters)(wrapped)


def fill_dispatcher(dispatcher: "Any", state: tuple[dict[type, object], dict[str, object]]) -> None:
    registry, attributes = state
    for kind, implementation in registry.items():
        dispatcher.register(kind, implementation)
    vars(dispatcher).update(attributes)


def library_metaclass(metaclass: type, rebuilt: "Collection[type]") -> "Any":
    """The script's own metaclasses are bypassed: what they did on the client is already among the attributes."""
    # TypedDict's metaclass rejects the bases of the classes that it has made.
    return next(base for base in metaclass.__mro__ if base not in rebuilt and base.__name__ != "_TypedDictMeta")


def empty_class(skeleton: "tuple[Any, ...]", rebuilt: "Collection[type]") -> type:
    """Creates a class without methods. Like a metaclass, the script's `__init_subclass__` does not run again."""
    metaclass, name, bases, body, members = skeleton
    builder = library_metaclass(metaclass, rebuilt)
    ancestors = {ancestor for base in bases for ancestor in base.__mro__ if ancestor in rebuilt}
    hooks = {base: vars(base)["__init_subclass__"] for base in ancestors if "__init_subclass__" in vars(base)}
    namespace = builder.__prepare__(name, bases)
    if members:
        body = body | enum_body(members)
    for attribute, value in body.items():
        namespace[attribute] = value
    for base in hooks:
        type.__delattr__(base, "__init_subclass__")
    try:
        created: type = builder.__new__(metaclass, name, bases, namespace)
        builder.__init__(created, name, bases, namespace)
    finally:
        for base, hook in hooks.items():
            type.__setattr__(base, "__init_subclass__", hook)
    if members:
        type.__delattr__(created, "__init__")
    return created


def enum_body(members: dict[str, tuple[object, tuple[object, ...]]]) -> dict[str, object]:
    """Each member has its value, and the arguments of its data type. Those of the enum's own `__new__` are lost."""

    def new(enum: "Any", name: "str | tuple[str]") -> object:
        # An enum of tuples wraps the name in a tuple.
        value, arguments = members[name if isinstance(name, str) else name[0]]
        member = enum._member_type_.__new__(enum, *arguments)
        object.__setattr__(member, "_value_", value)
        return member

    return {"__new__": new, "__init__": lambda *_: None} | {name: name for name in members}
