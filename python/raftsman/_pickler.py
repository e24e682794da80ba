"""Pickles one value. It refers to the script's globals and classes, and notes which ones it needs."""

import concurrent.futures
import dataclasses
import enum
import functools
import io
import logging
import marshal
import pickle
import sys
import threading
import types
import typing
import weakref
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from typing import Any

import cloudpickle  # type: ignore[import-untyped]

from . import _blobs, _classes, _code, _randomness
from ._code import MAIN_MODULES, Code, Namespace
from ._task import rebuild
from ._task.script import Pickled, Script

CachedFunction = type(functools.cache(len))
LOCK_TYPES = (type(threading.Lock()), type(threading.RLock()))
DISPATCHER_CODE = typing.cast(types.FunctionType, functools.singledispatch(len)).__code__
DISPATCHER_ATTRIBUTES = ("register", "dispatch", "registry", "_clear_cache")
FUNCTION_ATTRIBUTES = ("__name__", "__qualname__", "__module__", "__doc__", "__defaults__", "__kwdefaults__", "__dict__")
CONSTANT_TYPES = (type(None), bool, int, float, str, bytes, types.ModuleType, logging.Logger)
# Pickle would copy these, but dataclasses compares them by identity.
DATACLASS_SENTINELS = {
    id(getattr(dataclasses, name)): name
    for name in ("MISSING", "KW_ONLY", "_HAS_DEFAULT_FACTORY", "_FIELD", "_FIELD_CLASSVAR", "_FIELD_INITVAR")
}


class FutureError(Exception):
    """A future was to be pickled."""


@dataclass(frozen=True, eq=False)
class Call:
    """Unpickles as what the function returns."""

    function: Callable[..., object]
    args: tuple[object, ...] = ()

    def __reduce__(self) -> tuple[object, ...]:
        return self.function, self.args


class Needs:
    """What must be on the node for a pickle to load, and for its functions to run."""

    def __init__(self) -> None:
        # The namespace of each global that the code uses, whether it is defined or not.
        self.globals: dict[str, Namespace] = {}
        self.classes: dict[str, type] = {}
        self.submodules: set[str] = set()
        self.codes: set[Code] = set()

    def update(self, other: "Needs") -> None:
        self.globals |= other.globals
        self.classes |= other.classes
        self.submodules |= other.submodules
        self.codes |= other.codes


class Output(io.BytesIO):
    def __init__(self) -> None:
        self.buffers: list[pickle.PickleBuffer] = []

    def keep_in_band(self, buffer: pickle.PickleBuffer) -> bool:
        if len(buffer.raw()) < _blobs.BYTES_MIN:
            return True
        self.buffers.append(buffer)
        return False


class Pickler(cloudpickle.Pickler):  # type: ignore[misc]
    """A definition is a global or a part of a class. Anything else is bound data or an argument."""

    def __init__(self, is_definition: bool) -> None:
        self.output = Output()
        super().__init__(self.output, 5, self.output.keep_in_band)
        self.is_definition = is_definition
        self.needs = Needs()
        self.copies_generator = False
        # By `id`. The memo keeps these objects alive.
        self.functions_by_value: set[int] = set()
        self.singletons: set[int] = set()

    def finish(self, blobs: dict[str, bytes]) -> Pickled:
        stream = _blobs.add_if_large(blobs, self.output.getvalue())
        return stream, tuple(_blobs.add(blobs, buffer) for buffer in self.output.buffers)

    def mutable_objects(self) -> dict[int, object]:
        """The pickled objects of which two copies would not behave like one, by `id`."""
        mutable = {}
        for identity, (_, value) in self.memo.copy().items():
            kind: Any = type(value)
            if kind is not str and (has_identity(kind) or identity in self.functions_by_value):
                mutable[identity] = value
        for identity in self.singletons:
            mutable.pop(identity, None)
        return mutable

    def reducer_override(self, value: Any) -> object:
        kind = type(value)
        if kind is types.FunctionType or kind is CachedFunction:
            return self.reduce_function(value)
        if issubclass(kind, type):
            return self.reduce_class(value)
        if reducer := REDUCERS.get(kind):
            return reducer(value)
        if kind is types.MethodType and not self.is_definition and is_found_by_name(value):
            return getattr, (value.__self__, value.__name__)
        if kind in LOCK_TYPES and self.is_definition:
            # Each worker of a process pool would create its own.
            return rebuild.lock, (kind is LOCK_TYPES[1],)
        if kind is threading.local and self.is_definition:
            return threading.local, (), vars(value).copy(), None, None, rebuild.set_attributes
        if id(value) in DATACLASS_SENTINELS:
            return self.reduce_singleton(value, "dataclasses", DATACLASS_SENTINELS[id(value)])
        if _randomness.is_generator(value):
            if place := _randomness.global_generator(value):
                return self.reduce_singleton(value, *place)
            self.copies_generator = True
        elif issubclass(kind, concurrent.futures.Future):
            raise FutureError
        elif kind.__module__ == "typing" and getattr(value, "__module__", None) in MAIN_MODULES:
            return reduce_type_declaration(value)
        elif kind.__name__ == "ndarray" and kind.__module__ == "numpy" and not value.flags.writeable:
            # In a process pool, the copy is writable.
            return value.copy(order="A").__reduce_ex__(5)
        return NotImplemented

    def reduce_singleton(self, value: object, module: str, name: str) -> object:
        self.singletons.add(id(value))
        return rebuild.module_attribute, (module, name)

    def reduce_class(self, cls: type) -> object:
        if not _classes.is_sent_by_value(cls):
            # cloudpickle knows the built-in types that cannot be imported.
            return super().reducer_override(cls) if cls.__module__ == "builtins" else NotImplemented
        key = _classes.key_of(cls)
        self.needs.classes[key] = cls
        if _classes.is_in_script(cls):
            self.needs.globals[cls.__qualname__.partition(".")[0]] = _code.main_namespace()
        return Script.get_class, (key,)

    def reduce_function(self, function: Any) -> object:
        if hasattr(function, "__qualname__") and _code.is_sent_by_name(function):
            return NotImplemented
        if (namespace := self.namespace_that_names(function)) is not None:
            first, *attributes = function.__qualname__.split(".")
            self.needs.globals[first] = namespace
            if not self.is_definition:
                reference = Call(Script.get_global, (first,))
                for attribute in attributes:
                    reference = Call(getattr, (reference, attribute))
                return reference.__reduce__()
        self.functions_by_value.add(id(function))
        if type(function) is CachedFunction:
            state = without(vars(function), ["cache_parameters"])
            return rebuild.cached_function, (function.__wrapped__, function.cache_parameters()), state
        if function.__code__ is DISPATCHER_CODE:
            registry = dict(function.registry)
            attributes_and_registry = (registry, without(vars(function), DISPATCHER_ATTRIBUTES))
            return functools.singledispatch, (registry[object],), attributes_and_registry, None, None, rebuild.fill_dispatcher
        return self.reduce_by_value(function)

    def namespace_that_names(self, function: Any) -> Namespace | None:
        """The script's namespace, if it has the function under the function's own name."""
        if function.__module__ not in MAIN_MODULES or not hasattr(function, "__qualname__"):
            return None
        if _code.lookup(main := _code.main_namespace(), function.__qualname__) is function:
            return main
        if type(function) is types.FunctionType and function.__globals__.get(function.__qualname__) is function:
            return function.__globals__ if is_script_function(function) else None
        return None

    def reduce_by_value(self, function: types.FunctionType) -> object:
        code = _code.describe(function.__code__)
        namespace = function.__globals__
        used = {name: namespace[name] for name in code.globals if name in namespace}
        self.needs.codes.add(code)
        for value in (*used.values(), *cell_contents(function)):
            if type(value) is types.ModuleType:
                self.needs.submodules.update(_code.used_submodules(value, code.names))
        if is_script_function(function):
            self.needs.globals.update(dict.fromkeys(code.globals, namespace))
            remote_namespace: object = SCRIPT_NAMESPACE
            used = {}
        elif is_library_wrapper(function):
            remote_namespace = module_namespace(namespace["__name__"], used)
            used = {}
        else:
            own = {name: namespace[name] for name in ("__name__", "__package__", "__file__", "__path__") if name in namespace}
            remote_namespace = self.globals_ref.setdefault(id(namespace), own)
        attributes = {name: getattr(function, name) for name in FUNCTION_ATTRIBUTES}
        attributes["__annotations__"] = _classes.annotations_of(function)
        arguments = (*self.code_arguments(function.__code__), remote_namespace, function.__closure__)
        return rebuild.function, arguments, (attributes, used), None, None, rebuild.fill_function

    def code_arguments(self, code: types.CodeType) -> tuple[object, str]:
        described = _code.describe(code)
        return described.bytecode, described.source


class SubstitutingPickler(Pickler):
    """Has the `Unpickler` load some objects from elsewhere. `substitutes` has their references, by `id`."""

    def __init__(self, is_definition: bool, substitutes: dict[int, object]) -> None:
        super().__init__(is_definition)
        self.substitutes = substitutes

    def persistent_id(self, value: object) -> object:
        return self.substitutes.get(id(value))


SCRIPT_NAMESPACE = Call(Script.get_namespace)


@functools.lru_cache(maxsize=1024)
def has_identity(kind: Any) -> bool:
    is_referenced = issubclass(kind, (type, types.ModuleType, logging.Logger)) or kind.__module__ == "typing"
    # A hash alone does not show that an object is immutable: a tensor of PyTorch has one.
    has_attributes = kind.__dictoffset__ or (kind.__module__ in MAIN_MODULES and getattr(kind, "__slots__", ()))
    is_frozen = kind.__hash__ not in (None, object.__hash__) and not has_attributes
    is_value = is_frozen or issubclass(kind, enum.Enum) or kind in (Call, types.MappingProxyType)
    is_function = kind in (types.FunctionType, CachedFunction) or kind.__name__.endswith(("_descriptor", "ufunc"))
    return not (is_referenced or is_value or is_function)


def is_script_function(function: types.FunctionType) -> bool:
    """Whether the function's globals are the node's `__main__`.

    `cProfile` and `%run` give a script a namespace of its own. That counts too, unless it contradicts the main module.
    """
    namespace = function.__globals__
    main = _code.main_namespace()
    if namespace is main:
        return True
    if function.__code__.co_filename.startswith("<") and "__loader__" in namespace:
        # Generators of code, such as attrs, run it in a copy of the main module, to which they add names of their own.
        return False
    names = _code.describe(function.__code__).globals
    contradicts = any(name in main and main[name] is not namespace.get(name) for name in names)
    return namespace.get("__name__") in MAIN_MODULES and not contradicts


def is_library_wrapper(function: types.FunctionType) -> bool:
    """Whether a module's decorator, or the standard library, has made the function. It uses that module's globals."""
    name = function.__globals__.get("__name__", "")
    if not _code.is_importable(name) or getattr(sys.modules[name], "__dict__", None) is not function.__globals__:
        return False
    return function.__module__ in MAIN_MODULES or name.partition(".")[0] in sys.stdlib_module_names


def module_namespace(name: str, used: Namespace) -> Call:
    """A node need not have the module if the function uses only constants, and what other modules have."""

    def is_independent(value: Any) -> bool:
        is_imported = isinstance(value, (type, types.FunctionType, types.BuiltinFunctionType)) and value.__module__ != name
        return isinstance(value, CONSTANT_TYPES) or is_imported

    is_optional = name.partition(".")[0] not in sys.stdlib_module_names and all(map(is_independent, used.values()))
    fallback = [{"__name__": name, **used}] if is_optional else []
    return Call(rebuild.module_attribute, (name, "__dict__", *fallback))


def is_found_by_name(method: types.MethodType) -> bool:
    owner = method.__self__
    name = getattr(method, "__name__", "")
    is_shadowed = not isinstance(owner, type) and name in getattr(owner, "__dict__", ())
    return not is_shadowed and getattr(getattr(owner, name, None), "__func__", None) is method.__func__


def without(attributes: dict[str, object], names: Iterable[str]) -> dict[str, object]:
    return {name: value for name, value in attributes.items() if name not in names}


def cell_contents(function: types.FunctionType) -> list[object]:
    return [value for cell in function.__closure__ or () for value in contents_of(cell)]


def contents_of(cell: types.CellType) -> tuple[object, ...]:
    try:
        return (cell.cell_contents,)
    except ValueError:
        return ()


def reduce_cell(cell: types.CellType) -> object:
    return rebuild.cell, (), contents_of(cell) or None, None, None, rebuild.fill_cell


def reduce_module(module: types.ModuleType) -> object:
    is_imported = module.__name__ == "__main__" or _code.is_importable(module.__name__)
    return (rebuild.module, (module.__name__,)) if is_imported else NotImplemented


def reduce_cached_property(descriptor: "functools.cached_property[object]") -> object:
    # Before Python 3.12, it has a lock.
    return functools.cached_property, (descriptor.func,), {"attrname": descriptor.attrname}


def reduce_weak_dictionary(dictionary: Any) -> object:
    return type(dictionary), (), None, None, iter(list(dictionary.items()))


def reduce_type_declaration(value: Any) -> object:
    """Pickle would look these up in the node's `__main__`, and cloudpickle gives a TypeVar a random identifier."""
    kind = type(value)
    if kind is typing.TypeVar:
        options = {"bound": value.__bound__, "covariant": value.__covariant__, "contravariant": value.__contravariant__}
        return rebuild.call, (kind, (value.__name__, *value.__constraints__), options)
    if kind.__name__ in ("ParamSpec", "TypeVarTuple"):
        return kind, (value.__name__,)
    if kind.__name__ == "NewType":
        return kind, (value.__name__, value.__supertype__)
    if kind.__name__ == "TypeAliasType":
        return rebuild.call, (kind, (value.__name__, value.__value__), {"type_params": value.__type_params__})
    return NotImplemented


REDUCERS: dict[type, Callable[[Any], object]] = {
    types.CellType: reduce_cell,
    types.CodeType: lambda code: (marshal.loads, (_code.describe(code).bytecode,)),
    types.ModuleType: reduce_module,
    functools.cached_property: reduce_cached_property,
    weakref.WeakKeyDictionary: reduce_weak_dictionary,
    weakref.WeakValueDictionary: reduce_weak_dictionary,
}
