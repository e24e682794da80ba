"""The caller's script, as one process on a node sees it."""

import marshal
import sys

from . import paths, pickling
from .blobs import PREFIX, Blobs
from .script import Script

TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import Any

CODE_FILE = f"{PREFIX}code"
MISSING_MODULE = "; add it to the executor's upload= if it is your code, or else to requirements= or the image"


class Session:
    """`function` is the packed function of the code directory. Log records name `call`, if it is set."""

    def __init__(self, code_directory: str, main: dict[str, object], blob_directories: list[str]) -> None:
        with open(f"{code_directory}/{CODE_FILE}", "rb") as file:
            self.settings = marshal.loads(file.read())
        self.function: bytes = self.settings["function"]
        self.call: int | None = None
        self.main = main
        self.script = Script(main, Blobs([code_directory, *blob_directories]))
        pickling.references.script = self.script

    def prepare(self) -> None:
        """Sets the import path and the logging levels, and runs the initializer."""
        sys.path[1:1] = self.settings["import_path"]
        self._adopt_file()
        if self.settings["log_levels"]:
            from . import logs

            logs.configure(self.settings["log_levels"], lambda: self.call)
        if self.settings["initializer"]:
            initializer, initargs = self.load(self.settings["initializer"])
            before = dict(self.main)
            initializer(*initargs)
            self.script.pin(before)

    def repeat_initializer_if_undone(self) -> None:
        """For a process that gets calls from different times. Follows the loads of a call, and precedes it."""
        if self.script.has_replaced_pinned:
            print("raftsman: running the initializer again, because a global that it uses has changed", file=sys.stderr)
            initializer, initargs = self.load(self.settings["initializer"], replace=False)
            initializer(*initargs)
            self.script.has_replaced_pinned = False

    def load(self, data: bytes, replace: bool = True) -> "Any":
        """Loads a `Packed.data`. With `replace`, it updates the script's definitions that the caller has changed."""
        try:
            return self.script.load(data, replace)
        except ModuleNotFoundError as error:
            raise ModuleNotFoundError(f"{error} on the node{MISSING_MODULE}", name=error.name) from error

    def adopt_spawned(self) -> None:
        """A process that multiprocessing has spawned expects the caller's definitions in the main module.

        The initializer does not run in it, as it would not in a process that a process pool's worker spawns.
        """
        self._adopt_file()
        for data in filter(None, (self.settings["initializer"], self.function)):
            self.load(data)

    def make_results_portable(self) -> None:
        """Results then bring their classes along, for a client that attaches without having defined them."""
        pickling.references.origin = self.settings["digest"]

    def _adopt_file(self) -> None:
        script = paths.adopt(self.settings["directory"], self.settings["script"], self.settings["import_path"])
        self.main.pop("__file__", None)
        if script:
            self.main["__file__"] = script
        # Without these, multiprocessing would run the caller's script, and linecache would take ours for it.
        self.main["__spec__"] = main_spec(self.settings["package"])
        self.main["__loader__"] = None
        self.main["__package__"] = self.settings["package"]


def main_spec(package: str) -> object:
    """After `python -m PACKAGE.MODULE`, relative imports start from the spec's parent, which otherwise follows from its name."""
    spec_type = type("MainSpec", (type(sys.__spec__),), {"parent": package})
    return spec_type(PREFIX.rstrip("."), None)
