"""What a function's code refers to, and where its globals are."""

import dis
import functools
import linecache
import marshal
import re
import sys
from collections.abc import Iterator
from dataclasses import dataclass
from types import CodeType, ModuleType
from typing import Any

import cloudpickle  # type: ignore[import-untyped]

from ._task.script import MARSHAL_VERSION

Namespace = dict[str, Any]

MAIN_MODULES = ("__main__", "__mp_main__")
# Each module has its own, also on a node.
MODULE_ATTRIBUTES = frozenset({"__name__", "__file__", "__package__", "__path__", "__spec__", "__loader__", "__builtins__"})
GLOBAL_WRITES = frozenset({"STORE_GLOBAL", "DELETE_GLOBAL"})
GLOBAL_READS = frozenset({"LOAD_GLOBAL", "LOAD_NAME", "LOAD_FROM_DICT_OR_GLOBALS"})
IDENTIFIER = re.compile(r"[^\W\d]\w*")
# As in `frame.query("size > @limit")`.
PANDAS_VARIABLE = re.compile(r"@([^\W\d]\w*)")


@dataclass(frozen=True, eq=False)
class Code:
    """A code object with those nested in it. `names` also has the attributes that they use."""

    bytecode: bytes
    source: str
    globals: tuple[str, ...]
    assigned_globals: frozenset[str]
    names: frozenset[str]


def describe(code: CodeType) -> Code:
    # Code objects from different files can be equal.
    return describe_once(code, id(code))


@functools.lru_cache(maxsize=4096)
def describe_once(code: CodeType, _identity: int) -> Code:
    used: set[str] = set()
    assigned: set[str] = set()
    names: set[str] = set()
    strings: set[str] = set()
    last_line = code.co_firstlineno
    for part in with_nested(code):
        instructions = list(dis.get_instructions(part))
        class_attributes: set[str] = set()
        for step in instructions:
            if step.opname == "STORE_NAME":
                class_attributes.add(step.argval)
            elif step.opname in GLOBAL_READS and step.argval not in class_attributes:
                used.add(step.argval)
        assigned |= {step.argval for step in instructions if step.opname in GLOBAL_WRITES}
        names.update(part.co_names)
        strings.update(constant for constant in part.co_consts if isinstance(constant, str))
        last_line = max([last_line, *(line for _, _, line in part.co_lines() if line)])
    used |= named_in_strings(strings, used, names)
    lines = linecache.getlines(code.co_filename)[code.co_firstlineno - 1 : last_line]
    return Code(
        bytecode=marshal.dumps(code, MARSHAL_VERSION),
        source="".join(lines).removesuffix("\n"),
        globals=tuple(sorted((used | assigned) - MODULE_ATTRIBUTES)),
        assigned_globals=frozenset(assigned),
        names=frozenset(names),
    )


def named_in_strings(strings: set[str], used: set[str], names: set[str]) -> set[str]:
    """The globals that code may look up by name. `used` has its globals, and `names` also its attributes."""
    found: set[str] = set()
    if "globals" in used:
        found.update(filter(str.isidentifier, strings))
    if "eval" in used:
        found.update(*map(IDENTIFIER.findall, strings))
    if "query" in names or "eval" in names:
        found.update(*map(PANDAS_VARIABLE.findall, strings))
    return found


def with_nested(code: CodeType) -> Iterator[CodeType]:
    yield code
    for constant in code.co_consts:
        if isinstance(constant, CodeType):
            yield from with_nested(constant)


def main_namespace() -> Namespace:
    return vars(sys.modules["__main__"])


def script_sources() -> list[str]:
    """The script, or each cell. A notebook's cells are in linecache, without a modification time."""
    if script := main_namespace().get("__file__"):
        return ["".join(linecache.getlines(script))]
    entries: list[Any] = list(linecache.cache.values())
    return ["".join(entry[2]) for entry in entries if len(entry) == 4 and entry[1] is None]


def lookup(namespace: Namespace, qualname: str) -> object:
    first, *attributes = qualname.split(".")
    found = namespace.get(first)
    for attribute in attributes:
        found = getattr(found, attribute, None)
    return found


def is_importable(module_name: str) -> bool:
    if module_name in MAIN_MODULES or module_name not in sys.modules:
        return False
    by_value = cloudpickle.list_registry_pickle_by_value()
    return not any(f"{module_name}.".startswith(f"{package}.") for package in by_value)


def is_sent_by_name(definition: Any) -> bool:
    """Whether a node gets this class or function by importing it."""
    module_name = getattr(definition, "__module__", None)
    if not isinstance(module_name, str) or not is_importable(module_name):
        return False
    first = definition.__qualname__.partition(".")[0]
    found = getattr(sys.modules[module_name], first, None)
    return lookup({first: found}, definition.__qualname__) is definition


def used_submodules(package: ModuleType, names: frozenset[str]) -> Iterator[str]:
    """After `import a.b`, code reaches `b` through the global `a`, but importing `a` may not import it."""
    if "__path__" in vars(package):
        for name in names:
            qualified = f"{package.__name__}.{name}"
            if isinstance(submodule := sys.modules.get(qualified), ModuleType) and submodule.__name__ == qualified:
                yield qualified
                yield from used_submodules(submodule, names)


@functools.lru_cache(maxsize=1024)
def module_with(name: str, identity: int) -> str | None:
    """A module from which the script may have imported the object that has this name and `id`."""
    for module_name, module in sys.modules.copy().items():
        # Reading an attribute of a lazy module would load it.
        if type(module) is ModuleType and id(vars(module).get(name)) == identity and is_importable(module_name):
            return module_name
    return None
