"""The caller's script, as one process on a node sees it."""

import io
import marshal
import sys

from . import pickling

TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import Any

MISSING_MODULE = "; add it to the executor's upload= if it is your code, or else to requirements= or the image"


class Session:
    def __init__(self, code_directory: str, main: dict[str, object], blob_directories: list[str]) -> None:
        self.main = main
        self.blob_directories = [code_directory, *blob_directories]
        with open(f"{code_directory}/raftsman-task.code", "rb") as file:
            self.import_path, self.helpers, self.function, self.initializer = marshal.loads(file.read())

    def prepare(self) -> None:
        """Sets the import path, and runs the initializer."""
        sys.path[1:1] = self.import_path
        initializer, initargs = self.load(self.initializer)
        if initializer is not None:
            initializer(*initargs)

    def load(self, data: bytes) -> "Any":
        """Loads a `Packed.data`."""
        try:
            return pickling.Unpickler(io.BytesIO(data), self.helpers, self.main).load()
        except ModuleNotFoundError as error:
            raise ModuleNotFoundError(f"{error} on the node{MISSING_MODULE}", name=error.name) from error

    def adopt_spawned(self) -> None:
        """A process that multiprocessing has spawned expects the caller's definitions in the main module."""
        self.load(self.function)
