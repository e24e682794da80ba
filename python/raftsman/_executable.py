"""Finds the `raftsman` executable that was installed with this package."""

import os
import shutil
from collections.abc import Iterator
from pathlib import Path


def find_executable() -> str:
    """Returns the absolute path of `$RAFTSMAN_EXECUTABLE`, else of the wheel's executable, else of the one in `$PATH`."""
    override = os.environ.get("RAFTSMAN_EXECUTABLE")
    candidates = [override] if override else [*installed(Path(__file__).parent.parent), "raftsman"]
    for candidate in candidates:
        if found := shutil.which(candidate):
            return os.path.abspath(found)
    raise FileNotFoundError(
        f"cannot find the raftsman executable (tried {', '.join(candidates)}); set RAFTSMAN_EXECUTABLE to its path"
    )


def installed(packages: Path) -> Iterator[str]:
    """Starts from the package, because with `uv run --with` or `--user` the interpreter has another prefix."""
    # `pip install --target` moves the executable here after it has written RECORD.
    yield str(packages / "bin/raftsman")
    for record in packages.glob("raftsman-*.dist-info/RECORD"):
        paths = (line.rsplit(",", 2)[0] for line in record.read_text(encoding="utf-8").splitlines())
        yield from (os.path.normpath(packages / path) for path in paths if path.endswith("/raftsman"))
