"""Loads calls and dumps outcomes. It imports cloudpickle only for values that need it."""

import _pickle
import io
import marshal
import sys
import types

TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import Any

# All that a function of cloudpickle may refer to, if it is to run without its module.
HELPER_GLOBALS = {"sys": sys, "types": types, "__builtins__": __builtins__}


class Unpickler(_pickle.Unpickler):
    def __init__(self, file: io.BytesIO, helpers: dict[str, types.CodeType], main: dict[str, object]) -> None:
        super().__init__(file)
        self.helpers, self.main = helpers, main

    def find_class(self, module: str, name: str) -> "Any":
        if not module.startswith("cloudpickle."):
            return super().find_class(module, name)
        if name in ("_make_cell", "_make_empty_cell"):
            return types.CellType
        code, main = self.helpers.get(name), self.main
        helper = types.FunctionType(code, HELPER_GLOBALS) if code else super().find_class(module, name)

        def set_state_and_publish(definition: type, state: object) -> None:
            """multiprocessing and pickle look up the caller's functions and classes in `__main__`."""
            # The arguments may bring a second copy of a class, whose methods would not share the function's globals.
            if isinstance(definition, type) and main.get(definition.__qualname__) is definition:
                return
            helper(definition, state)
            if definition.__module__ == "__main__":
                main[definition.__qualname__] = definition

        return set_state_and_publish if name in ("_function_setstate", "_class_setstate") else helper


class PlainPickler(_pickle.Pickler):
    def reducer_override(self, value: object) -> "Any":
        """Is called for everything but the built-in scalars and containers."""
        raise NotImplementedError


def dumps(value: object) -> bytes:
    try:
        PlainPickler(buffer := io.BytesIO(), 5).dump(value)
    except NotImplementedError:
        buffer = io.BytesIO()
    else:
        return buffer.getvalue()
    import cloudpickle  # type: ignore[import-untyped]

    cloudpickle.dump(value, buffer)
    return buffer.getvalue()


def log(error: BaseException) -> str:
    """Prints an exception's traceback, and returns it."""
    import contextlib
    import traceback

    frames = error.__traceback__ and error.__traceback__.tb_next
    text = "".join(traceback.format_exception(type(error), error, frames))
    with contextlib.suppress(OSError, ValueError):
        print(text, end="", file=sys.stderr, flush=True)
    return text


def report(error: BaseException, problem: str = "") -> bytes:
    """Logs an exception, and returns the data of its record. With `problem`, the caller gets a RemoteError."""
    import traceback

    text = log(error)
    summary = problem + "".join(traceback.format_exception_only(error)).strip()
    try:
        pickled = b"" if problem else dumps(error if round_trips(error) else (type(error), error.args, vars(error)))
    except Exception as cause:
        pickled, summary = b"", f"{summary} (this exception cannot be pickled: {cause})"
    return marshal.dumps((summary, text, pickled))


def round_trips(error: BaseException) -> bool:
    """Unpickling calls `__init__` with `args`, which fails or garbles the message if it takes other arguments."""
    import copy

    try:
        return str(copy.copy(error)) == str(error)
    except Exception:
        return False
