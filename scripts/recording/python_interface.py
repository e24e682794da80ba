"""Prints the public interface of the `raftsman` package in PYTHONPATH. A compatible change only adds lines."""

import dis
import importlib
import inspect
from collections.abc import Callable, Iterator
from typing import is_typeddict


def function_lines(name: str, function: Callable[..., object]) -> Iterator[str]:
    yield f"function {name}"
    for position, parameter in enumerate(inspect.signature(function).parameters.values()):
        if parameter.name == "self":
            continue
        if parameter.kind in (parameter.POSITIONAL_ONLY, parameter.POSITIONAL_OR_KEYWORD):
            yield f"argument {name} {position} {parameter.name}"
        if parameter.kind in (parameter.KEYWORD_ONLY, parameter.POSITIONAL_OR_KEYWORD):
            yield f"keyword {name} {parameter.name}"
        if parameter.kind in (parameter.VAR_POSITIONAL, parameter.VAR_KEYWORD):
            yield f"variadic {name} {parameter.kind.name}"
        if parameter.default is not parameter.empty:
            yield f"default {name} {parameter.name} = {parameter.default!r}"


def class_lines(name: str, kind: type) -> Iterator[str]:
    yield from (f"class {name} is {base.__name__}" for base in kind.__mro__[1:])
    for member, function in vars(kind).items():
        if member == "__init__":
            stored = [step.argval for step in dis.get_instructions(function) if step.opname == "STORE_ATTR"]
            yield from (f"attribute {name}.{attribute}" for attribute in stored if not attribute.startswith("_"))
            # Only the executor creates futures.
            if name != "Future":
                yield from function_lines(name, function)
        elif inspect.isfunction(function) and not member.startswith("_"):
            yield from function_lines(f"{name}.{member}", function)


def package_lines() -> Iterator[str]:
    package = importlib.import_module("raftsman")
    for name in package.__all__:
        item = getattr(package, name)
        yield f"name {name}"
        if is_typeddict(item):
            yield from (f"key {name} {key}" for key in item.__annotations__)
        elif inspect.isclass(item):
            yield from class_lines(name, item)
        elif inspect.isfunction(item):
            yield from function_lines(name, item)


if __name__ == "__main__":
    for line in package_lines():
        print("python", line)
