"""Writes what a Job's tasks need: a script, a zip of bytecode, and the calls."""

import functools
import hashlib
import importlib.util
import io
import marshal
import operator
import sys
import zipfile
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from importlib.machinery import SourceFileLoader
from pathlib import Path
from types import CodeType
from typing import cast

import cloudpickle  # type: ignore[import-untyped]

from ._options import PYTHON
from ._pickling import check_function, loads, pack
from ._task.calls import OFFSET
from ._task.pickling import HELPER_GLOBALS

DIRECTORY = "/work/.raftsman"
STEM = "raftsman-task"
DEFAULT_TASKS_MAX = 1_000
TASKS_MAX = 100_000
CALLS_MAX = 5_000_000
BYTES_MAX = 4 << 30

Call = tuple[tuple[object, ...], Mapping[str, object]]


def script_for(module: str) -> str:
    """The script that runs `_raftsman_task.MODULE.main`. Every Python 3 can run it, unlike the bytecode."""
    return f"""\
import faulthandler, sys
if sys.implementation.cache_tag != {sys.implementation.cache_tag!r}:
    sys.exit("the image has Python %d.%d (%s), but the function comes from Python {PYTHON} ({sys.implementation.name}); "
             "use an image with that version, or leave out image=" % (sys.version_info[:2] + (sys.implementation.name,)))
faulthandler.enable()
sys.path.insert(0, __file__[:-2] + "zip")
sys.path.append(sys.path[0] + "/fallback")
from _raftsman_task import {module}
{module}.main(__file__.rpartition("/")[0], globals())
"""


SCRIPT = script_for("worker")


@dataclass(frozen=True)
class Shape:
    calls: int
    chunksize: int

    @property
    def tasks(self) -> int:
        return -(-self.calls // self.chunksize)

    def calls_of(self, task: int) -> range:
        return range(task * self.chunksize, min((task + 1) * self.chunksize, self.calls))

    @staticmethod
    def of(calls: int, chunksize: int | None) -> "Shape":
        shape = Shape(calls, max(1, min(calls, chunksize or -(-calls // DEFAULT_TASKS_MAX))))
        if shape.tasks > TASKS_MAX:
            raise ValueError(f"a Job has at most {TASKS_MAX:,} tasks, not {shape.tasks:,}; raise chunksize")
        return shape


def write(directory: Path, function: object, calls: Iterable[Call], chunksize: int | None, path: list[str]) -> Shape:
    """Writes both parts as one upload."""
    for name in ("code", "calls"):
        (directory / name).mkdir(exist_ok=True)
    write_code(directory / "code", function, None, (), path, SCRIPT)
    (directory / f"{STEM}.py").write_text(f"__file__ = __file__.rpartition('/')[0] + '/code/{STEM}.py'\n{SCRIPT}")
    return write_calls(directory / "calls", calls, chunksize)


def write_code(
    directory: Path, function: object, initializer: object, initargs: Iterable[object], path: list[str], script: str = SCRIPT
) -> str:
    """Writes everything but the arguments, and returns a digest of the function and the initializer."""
    if function is not None:
        check_function(function)
    packed = pack(function, "the function").data, pack((initializer, tuple(initargs)), "the initializer").data
    (directory / f"{STEM}.code").write_bytes(marshal.dumps((path, helpers(), *packed)))
    (directory / f"{STEM}.py").write_text(script)
    (directory / f"{STEM}.zip").write_bytes(library())
    return hashlib.sha256(b"".join(packed)).hexdigest()


def write_calls(directory: Path, calls: Iterable[Call], chunksize: int | None) -> Shape:
    if chunksize is not None and chunksize < 1:
        raise ValueError(f"chunksize must be at least 1, not {chunksize}")
    offsets: list[int] = []
    size = 0
    with open(directory / f"{STEM}.calls", "wb") as file:
        for call in calls:
            offsets.append(size)
            size += file.write(pack(call, f"the arguments of call {len(offsets) - 1}").data)
            if len(offsets) > CALLS_MAX:
                raise ValueError(f"a Job takes at most {CALLS_MAX:,} calls; split the work")
            if size > BYTES_MAX:
                raise ValueError(f"a Job takes at most {BYTES_MAX >> 30} GiB; read large data from a volume=")
        shape = Shape.of(len(offsets), chunksize and operator.index(chunksize))
        settings = size + file.write(b"".join(map(OFFSET.pack, [*offsets, size])))
        file.write(marshal.dumps((shape.calls, shape.chunksize, size)) + OFFSET.pack(settings))
    return shape


def read_calls(directory: Path) -> list[Call]:
    data = (directory / f"{STEM}.calls").read_bytes()
    count, _, table, *_ = marshal.loads(data[OFFSET.unpack(data[-OFFSET.size :])[0] :])
    starts = [OFFSET.unpack_from(data, table + call * OFFSET.size)[0] for call in range(count)]
    return [cast(Call, loads(data[start:end])) for start, end in zip(starts, [*starts[1:], table])]


def calls_digest(directory: Path) -> str:
    return hashlib.sha256((directory / f"{STEM}.calls").read_bytes()).hexdigest()


def same_calls(one: Path, other: Path) -> bool:
    """Whether the calls in two directories have the same arguments."""
    return repr(read_calls(one)) == repr(read_calls(other))


@functools.cache
def helpers() -> dict[str, CodeType]:
    """The code with which cloudpickle rebuilds a function, as far as this version's can run without its module."""
    module, found = vars(cloudpickle.cloudpickle), {}
    for name in ("_make_function", "_function_setstate", "subimport"):
        if (helper := module.get(name)) and not (helper.__defaults__ or helper.__kwdefaults__ or helper.__closure__):
            code = helper.__code__
            is_flat = not any(isinstance(constant, CodeType) for constant in code.co_consts)
            if is_flat and module.keys() & code.co_names <= HELPER_GLOBALS.keys():
                found[name] = code
    return found


@functools.cache
def library() -> bytes:
    """The worker, and this version of cloudpickle, which must also be the one that loads its pickles."""
    packages = {"_raftsman_task": Path(__file__).with_name("_task"), "cloudpickle": Path(cloudpickle.__file__).parent}
    # The module that defines the function often submits it too, and so imports this package. An installed one comes first.
    packages |= {"fallback/raftsman": Path(__file__).parent, "fallback/raftsman/_task": packages["_raftsman_task"]}
    with zipfile.ZipFile(buffer := io.BytesIO(), "w") as archive:
        for package, directory in packages.items():
            for source in sorted(directory.glob("*.py")):
                code = SourceFileLoader(package, str(source)).get_code(package)
                bytecode = importlib.util.MAGIC_NUMBER + bytes(12) + marshal.dumps(code)
                archive.writestr(zipfile.ZipInfo(f"{package}/{source.name}c"), bytecode)
    return buffer.getvalue()
