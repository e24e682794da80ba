#!/usr/bin/env python3
"""Lets a checkout reuse what another has compiled into the same target directory. Cargo compares only modification times.

    checkout_times.py TARGET    gives each file the time that it had in the other checkout, or the current time if it differs

A test run records the files and their times. If anything was compiled after that, every file counts as different.
"""

import hashlib
import json
import os
import sys
import time
from collections.abc import Iterator
from pathlib import Path

RECORD = "checkout-times.json"
NOT_SOURCES = {".git", "node_modules", "target"}
# Cargo does not notice that this has changed.
OWN_PATH = b'env!("CARGO_MANIFEST_DIR")'


def sources(root: Path) -> Iterator[tuple[str, Path, bytes]]:
    """The relative name and content of each file. That of a directory is the list of its entries."""
    for directory, directories, files in os.walk(root):
        directories[:] = set(directories) - NOT_SOURCES
        yield os.path.relpath(directory, root), Path(directory), os.fsencode("/".join(sorted(directories + files)))
        for path in (Path(directory, name) for name in files):
            if path.is_file() and not path.is_symlink():
                yield os.path.relpath(path, root), path, path.read_bytes()


def digest(content: bytes) -> str:
    return hashlib.sha256(content).hexdigest()


def record(root: Path, target: Path) -> None:
    times = {f"{digest(content)} {name}": path.stat().st_mtime_ns for name, path, content in sources(root)}
    draft = target / f"{RECORD}.new"
    draft.write_text(json.dumps({"root": str(root), "times": times}))
    draft.replace(target / RECORD)


def adopt(root: Path, target: Path) -> None:
    recorded_at = (target / RECORD).stat().st_mtime_ns
    recorded = json.loads((target / RECORD).read_text())
    units = list(target.glob("**/.fingerprint/*/*"))
    is_current = all(file.stat().st_mtime_ns <= recorded_at for file in units if file.name == "invoked.timestamp")
    now = time.time_ns()
    for name, path, content in sources(root):
        is_reusable = is_current and OWN_PATH not in content
        modified = recorded["times"].get(f"{digest(content)} {name}", now) if is_reusable else now
        os.utime(path, ns=(now, modified))
    # Cargo names an input outside a package by its absolute path, and would keep watching the other checkout's.
    for file in units:
        if file.name.startswith("dep-") and os.fsencode(f"{recorded['root']}/") in file.read_bytes():
            file.unlink()
    (target / RECORD).unlink()


if __name__ == "__main__":
    adopt(Path(__file__).resolve().parent.parent, Path(sys.argv[1]))
