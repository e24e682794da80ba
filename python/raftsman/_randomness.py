"""Keeps calls from drawing the same random numbers, and warns where seeding differs from a process pool's.

A process pool runs the script's top level in each worker. Here it runs only on the client, so its source is the only
evidence of whether a generator was seeded.
"""

import ast
import functools
import sys
import warnings
from collections.abc import Iterator
from dataclasses import dataclass, field
from typing import Any

from ._code import Code, main_namespace, script_sources

# The module and the name of each class of generator.
GENERATORS = (("random", "Random"), ("numpy.random", "Generator"), ("numpy.random", "RandomState"), ("torch", "Generator"))
# The generators behind functions such as `random.uniform`, which each process seeds for itself.
GLOBAL_GENERATORS = (("random", "_inst"), ("numpy.random.mtrand", "_rand"), ("torch", "default_generator"))
UNSEEDED_CONSTRUCTORS = {"Random": "random", "default_rng": "numpy.random", "RandomState": "numpy.random"}
SEEDING = frozenset({"seed", "manual_seed", "set_seed", "seed_everything", "setstate", "set_state"})
DRAWING = frozenset(
    "random rand randn randint randrange randperm uniform normal gauss choice choices sample shuffle permutation rvs".split()
)


@dataclass
class TopLevel:
    """What the statements outside functions do."""

    # For each assigned name, the unseeded constructors that were called for it. None stands for any other value.
    constructors: dict[str, set[str | None]] = field(default_factory=dict)
    # Each call that seeds, and the object that it is called on.
    seedings: dict[str, str] = field(default_factory=dict)


def is_generator(value: object) -> bool:
    return is_generator_class(type(value))  # type: ignore[arg-type]


@functools.lru_cache(maxsize=1024)
def is_generator_class(cls: type) -> bool:
    classes = (getattr(sys.modules.get(module), name, None) for module, name in GENERATORS)
    return cls.__name__ != "SystemRandom" and issubclass(cls, tuple(filter(None, classes)))


def global_generator(value: object) -> tuple[str, str] | None:
    """The module and name of a generator that is not to be copied."""
    return next((place for place in GLOBAL_GENERATORS if getattr(sys.modules.get(place[0]), place[1], None) is value), None)


def unseeded_constructor(name: str) -> Any:
    """The function that made the script's generator of this name, if the source shows that it has no seed."""
    parts = top_level()
    constructors = {constructor for part in parts for constructor in part.constructors.get(name, ())}
    if len(constructors) != 1 or any(name in part.seedings.values() for part in parts):
        return None
    constructor = constructors.pop()
    return constructor and getattr(sys.modules.get(UNSEEDED_CONSTRUCTORS[constructor]), constructor, None)


def warn_about_copy(place: str) -> None:
    warnings.warn(
        f"{place} has a random generator, which is copied, so calls can draw the same numbers; "
        "create it in the function, from a seed that is an argument",
        RuntimeWarning,
    )


@functools.lru_cache(maxsize=256)
def check_seeding(codes: frozenset[Code]) -> None:
    """Warns once if this code draws from a global generator that only the script's top level seeds."""
    names = {name for code in codes for name in code.names}
    if names.isdisjoint(DRAWING) or not names.isdisjoint(SEEDING | UNSEEDED_CONSTRUCTORS.keys()):
        return
    namespace = main_namespace()
    for part in top_level():
        for call, target in part.seedings.items():
            if not is_generator(namespace.get(target)):
                warnings.warn(
                    f"`{call}` has seeded only this process, so calls draw other numbers in each run; "
                    "to repeat them, seed in the function, from an argument",
                    RuntimeWarning,
                )
                return


def top_level() -> list[TopLevel]:
    return [analyze(source) for source in script_sources()]


@functools.lru_cache(maxsize=4096)
def analyze(source: str) -> TopLevel:
    found = TopLevel()
    try:
        with warnings.catch_warnings():
            warnings.simplefilter("ignore")
            tree = ast.parse(source)
    except (SyntaxError, ValueError):
        return found
    assigned: dict[ast.AST, str | None] = {}
    for node in outside_functions(tree):
        if isinstance(node, (ast.Assign, ast.AnnAssign)):
            targets = node.targets if isinstance(node, ast.Assign) else [node.target]
            assigned |= dict.fromkeys(targets, constructor_in(node.value))
        elif isinstance(node, ast.Name) and isinstance(node.ctx, ast.Store):
            found.constructors.setdefault(node.id, set()).add(assigned.get(node))
        elif isinstance(node, ast.Call) and called_name(node) in SEEDING and (node.args or node.keywords):
            found.seedings[ast.unparse(node)] = ast.unparse(node.func).rpartition(".")[0]
    return found


def outside_functions(parent: ast.AST) -> Iterator[ast.AST]:
    """Yields each node before its children."""
    for node in ast.iter_child_nodes(parent):
        if not isinstance(node, (ast.FunctionDef, ast.AsyncFunctionDef, ast.Lambda)):
            yield node
            yield from outside_functions(node)


def called_name(call: ast.Call) -> str:
    return str(getattr(call.func, "attr", None) or getattr(call.func, "id", ""))


def constructor_in(value: ast.expr | None) -> str | None:
    if isinstance(value, ast.Call) and not (value.args or value.keywords) and called_name(value) in UNSEEDED_CONSTRUCTORS:
        return called_name(value)
    return None
