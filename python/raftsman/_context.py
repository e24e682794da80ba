"""What an executor's Jobs and warm workers share."""

import contextlib
import sys
import time
from collections.abc import Callable, Iterable

from . import _import_path, _payload, _top_level
from ._cli import Cli, notify
from ._job import Payload
from ._options import Flags
from ._output import Output
from ._sources import Sources
from ._tracker import Tracker

# A loop of submissions looks for differences only this often.
CHECK_SECONDS = 1.0


class Context:
    def __init__(
        self,
        cli: Cli,
        flags: Flags,
        initializer: Callable[..., object] | None,
        initargs: Iterable[object],
        *,
        progress: bool,
        output: bool,
    ) -> None:
        self.cli = cli
        self.tracker = Tracker(cli, progress)
        self.sources = Sources(flags.uploads, cli.cwd)
        self.output = Output(cli) if output else None
        self._uploads = flags.uploads
        self._variables = flags.values("--env")
        self._next_check = time.monotonic()
        self._initializer = initializer
        self._initargs = tuple(initargs)
        self._warned: set[str] = set()

    def write_code(self, payload: Payload, function: object, script: str) -> str:
        """Returns the digest of the function and the initializer."""
        path = _import_path.remote_entries(_import_path.local_entries(), self._uploads, self.cli.cwd)
        payload.code.mkdir()
        return _payload.write_code(payload.code, function, self._initializer, self._initargs, path, script)

    def warn(self, lines: list[str]) -> None:
        with contextlib.suppress(OSError, ValueError):
            print(*(f"{line}\n" for line in lines if line not in self._warned), sep="", end="", file=sys.stderr)
        self._warned.update(lines)

    def report_differences(self, after_edit: str | None) -> None:
        """Warns where the nodes will differ from this process. `after_edit` is the effect of an edited module, if it has one."""
        if time.monotonic() < self._next_check:
            return
        self._next_check = time.monotonic() + CHECK_SECONDS
        for path in self.sources.newly_edited() if after_edit else ():
            notify(f"warning: {path} has changed since this executor was created; {after_edit}")
        variables = (value.partition("=")[0] for value in self._variables)
        lost = sorted(_top_level.lost_assignments(variables))
        self.warn([f"raftsman: warning: `{target}` was set only in this process; {remedy}" for target, remedy in lost])

    def follow_output(self, name: str, uid: str) -> None:
        if self.output:
            self.output.follow(name, uid)
