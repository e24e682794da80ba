"""Finds what the script's top level has changed outside the script. A process pool's workers would run it too."""

import ast
import functools
import sysconfig
import warnings
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from types import ModuleType

from ._code import main_namespace, script_sources
from ._randomness import outside_functions

LIBRARIES = tuple(sysconfig.get_path(name) for name in ("stdlib", "platstdlib"))
ENVIRONMENT = ("os.environ", "environ")
DECIMAL_CONTEXT = ("getcontext()", "decimal.getcontext()")


@dataclass(frozen=True)
class Assignment:
    """To an attribute or an item. For `config.RATES["a"]`, `root` is `config`, `owner` `config.RATES`, and `key` `a`."""

    target: str
    root: str
    owner: str
    key: object


@dataclass(frozen=True)
class Source:
    at_top_level: frozenset[Assignment]
    in_functions: frozenset[Assignment]
    # The strings in its functions.
    strings: frozenset[str]


def lost_assignments(passed_variables: Iterable[str]) -> Iterator[tuple[str, str]]:
    """Yields each target that a call may read, with the remedy. One that a function assigns too is left to it."""
    sources = [analyze(text) for text in script_sources()]
    repeated = {assignment for source in sources for assignment in source.in_functions}
    unpassed = {string for source in sources for string in source.strings}.difference(passed_variables)
    for assignment in {assignment for source in sources for assignment in source.at_top_level} - repeated:
        if assignment.owner in ENVIRONMENT and assignment.key in unpassed:
            yield assignment.target, "pass it with env="
        elif assignment.owner in DECIMAL_CONTEXT or is_own_module(main_namespace().get(assignment.root)):
            yield assignment.target, "set it in the executor's initializer= too"


def is_own_module(value: object) -> bool:
    """What scripts set in libraries, such as plot styles, rarely changes a result."""
    path = vars(value).get("__file__") if type(value) is ModuleType else None
    return isinstance(path, str) and not path.startswith(LIBRARIES) and "-packages/" not in path


@functools.lru_cache(maxsize=4096)
def analyze(text: str) -> Source:
    try:
        with warnings.catch_warnings():
            warnings.simplefilter("ignore")
            tree = ast.parse(text)
    except (SyntaxError, ValueError):
        tree = ast.parse("")
    outside = set(outside_functions(tree))
    inside = set(ast.walk(tree)) - outside
    strings = (node.value for node in inside if isinstance(node, ast.Constant) and isinstance(node.value, str))
    return Source(frozenset(assignments(outside)), frozenset(assignments(inside)), frozenset(strings))


def assignments(nodes: Iterable[ast.AST]) -> Iterator[Assignment]:
    for node in nodes:
        if isinstance(node, (ast.Attribute, ast.Subscript)) and isinstance(node.ctx, ast.Store):
            root = node.value
            while isinstance(root, (ast.Attribute, ast.Subscript)):
                root = root.value
            key = node.slice.value if isinstance(node, ast.Subscript) and isinstance(node.slice, ast.Constant) else None
            yield Assignment(ast.unparse(node), ast.unparse(root), ast.unparse(node.value), key)
