"""Writes what a Job's tasks need, as two directories.

    code     raftsman-task.py, the zip of bytecode that it runs, and raftsman-task.code with the function
    calls    raftsman-task.calls, which `_task/calls.py` describes

Each also has its blobs, as raftsman-task.DIGEST.
"""

import functools
import importlib.util
import io
import logging
import marshal
import operator
import os
import sys
import zipfile
from collections.abc import Iterable
from dataclasses import dataclass
from importlib.machinery import SourceFileLoader
from pathlib import Path

import cloudpickle  # type: ignore[import-untyped]

from ._code import main_namespace
from ._definitions import Definitions
from ._fingerprint import fingerprint
from ._options import PYTHON
from ._pickling import Packed, Packer, check_function, check_initializer
from ._stored_calls import Call, calls_digest, read_calls, same_calls
from ._task.blobs import PREFIX
from ._task.calls import CALLS_FILE, OFFSET
from ._task.script import MARSHAL_VERSION, Name
from ._task.session import CODE_FILE

__all__ = ["Call", "Shape", "calls_digest", "read_calls", "same_calls", "script_for", "write_calls", "write_code"]

DIRECTORY = "/work/.raftsman"
STEM = "raftsman-task"
DEFAULT_TASKS_MAX = 1_000
TASKS_MAX = 100_000
CALLS_MAX = 5_000_000
BYTES_MAX = 4 << 30
# The cluster stores a file of this size in chunks of its own, which Jobs share whatever else they upload.
OWN_CHUNK_BYTES = 1 << 20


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


def write_code(
    directory: Path,
    function: object,
    initializer: object,
    initargs: Iterable[object],
    path: list[str],
    script: str | None = None,
) -> str:
    """Writes everything but the arguments. The script is SCRIPT by default, and the function may be None.

    Returns a digest of the code and data of the function and the initializer, which is the same in another process.
    """
    if function is not None:
        check_function(function)
    if initializer is not None:
        check_initializer(initializer)
    setup = None if initializer is None else (initializer, tuple(initargs))
    packer = Packer()
    files = BlobFiles(directory)
    packed_function = files.write(packer.pack(function, "the function"))
    packed_setup = setup and files.write(packer.pack(setup, "the initializer"))
    if files.size > BYTES_MAX:
        raise ValueError(
            f"a Job takes at most {BYTES_MAX >> 30} GiB, but the function with the data that it refers to has "
            f"{files.size:,} bytes; read large data from a volume= inside the function or the initializer"
        )
    definitions = fingerprints(packer.definitions)
    digest = fingerprint([fingerprint(function), fingerprint(setup), definitions]).hex()
    client_script = main_namespace().get("__file__")
    settings = {
        "function": packed_function,
        "initializer": packed_setup,
        "digest": digest,
        "definitions": list(definitions),
        "import_path": path,
        "log_levels": log_levels(),
        "directory": os.getcwd(),
        "script": client_script and os.path.abspath(client_script),
        "package": main_namespace().get("__package__") or "",
    }
    (directory / CODE_FILE).write_bytes(marshal.dumps(settings, MARSHAL_VERSION))
    (directory / f"{STEM}.py").write_text(script or SCRIPT)
    (directory / f"{STEM}.zip").write_bytes(library())
    return digest


def write_calls(directory: Path, calls: Iterable[Call], chunksize: int | None) -> Shape:
    """Writes the arguments. Without `chunksize`, the calls of a task do not share the function's data."""
    if chunksize is not None and chunksize < 1:
        raise ValueError(f"chunksize must be at least 1, not {chunksize}")
    packer = Packer(shares_bundles=True)
    files = BlobFiles(directory)
    offsets = [0]
    with open(directory / CALLS_FILE, "wb") as file:
        for number, call in enumerate(calls):
            if number == CALLS_MAX:
                raise ValueError(f"a Job takes at most {CALLS_MAX:,} calls; split the work")
            data = files.write(packer.pack(call, f"the arguments of call {number}"))
            offsets.append(offsets[-1] + file.write(data))
            if files.size > BYTES_MAX:
                raise ValueError(
                    f"a Job takes at most {BYTES_MAX >> 30} GiB, but the arguments up to call {number} have "
                    f"{files.size:,} bytes; read large data from a volume= inside the function"
                )
        shape = Shape.of(len(offsets) - 1, chunksize and operator.index(chunksize))
        table = offsets[-1]
        position = table + file.write(b"".join(map(OFFSET.pack, offsets)))
        settings = (shape.calls, shape.chunksize, table, chunksize is not None, fingerprints(packer.definitions))
        file.write(marshal.dumps(settings, MARSHAL_VERSION) + OFFSET.pack(position))
    return shape


class BlobFiles:
    """Writes each distinct blob once. `size` counts those, and the data."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.written: set[str] = set()
        self.size = 0

    def write(self, packed: Packed) -> bytes:
        for digest, content in packed.blobs.items():
            if digest not in self.written:
                self.size += (self.directory / f"{PREFIX}{digest}").write_bytes(content)
                self.written.add(digest)
        self.size += len(packed.data)
        return packed.data


def fingerprints(definitions: Definitions) -> dict[Name, bytes]:
    return {name: fingerprint(definitions.entries[name].source, is_definition=True) for name in sorted(definitions.entries)}


def log_levels() -> dict[str, int]:
    """The levels that loggers have been given, by name. Empty unless the script has set one, as libraries do too."""
    loggers = logging.root.manager.loggerDict.copy()
    levels = {name: logger.level for name, logger in loggers.items() if isinstance(logger, logging.Logger) and logger.level}
    if logging.root.level == logging.WARNING and "__main__" not in levels:
        return {}
    return {"": logging.root.level, **levels}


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
        archive.writestr(zipfile.ZipInfo("padding"), bytes(max(0, OWN_CHUNK_BYTES - buffer.tell())))
    return buffer.getvalue()
