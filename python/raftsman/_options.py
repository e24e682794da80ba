"""Turns the executor's keywords into flags of `job run`."""

import itertools
import math
import os
import sys
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import TypedDict

from ._import_path import is_provided, place

PYTHON = f"{sys.version_info.major}.{sys.version_info.minor}"
CONNECTION = ("kubeconfig", "context", "namespace")
DURATIONS = ("timeout", "task_timeout", "stall_timeout", "start_timeout", "grace_period")
# The executor must know these values, so they cannot hide in `flags`.
KEYWORD_ONLY = ("-n", *(f"--{name}" for name in (*CONNECTION, "image", "python", "requirements", "extra", "group", "upload")))
RESERVED = ("--array", "--each", "--checkpoint", "--max-continuations", "--dry-run", "--restart-all", "--name")

StrPath = str | os.PathLike[str]


class Options(TypedDict, total=False):
    """Each keyword is the flag of `raftsman job run` with that name. `flags` passes any other."""

    image: str | None
    python: str | None
    requirements: StrPath | Sequence[StrPath] | None
    extra: str | Sequence[str] | None
    group: str | Sequence[str] | None
    cache: bool
    upload: StrPath | Sequence[StrPath] | None
    exclude: str | Sequence[str]
    follow_links: bool
    collect: str | Sequence[str]
    volume: str | Sequence[str]
    env: Mapping[str, str] | Sequence[str]
    env_file: StrPath | Sequence[StrPath]
    secret: str | Sequence[str]
    user: str | int | None
    service_account: str | None
    workdir: str | None
    cpu: float | str | None
    memory: str | None
    max_memory: str | None
    gpus: int | None
    parallel: int | None
    retries: int | None
    requeue: bool | int
    timeout: float | str | None
    task_timeout: float | str | None
    stall_timeout: float | str | None
    start_timeout: float | str | None
    grace_period: float | str | None
    queue: str | None
    priority_class: str | None
    node_selector: Mapping[str, str]
    tolerate: str | Sequence[str]
    after: str | Sequence[str]
    label: Mapping[str, str]
    kubeconfig: StrPath | None
    context: str | None
    namespace: str | None
    flags: Sequence[str]


@dataclass(frozen=True)
class Flags:
    connection: list[str]
    run: list[str]
    uploads: list[str]
    interpreter: str

    def values(self, name: str) -> list[str]:
        """Of both `--name=VALUE` and `--name VALUE`."""
        joined = (f"{flag}={after}" if flag == name else flag for flag, after in itertools.pairwise([*self.run, ""]))
        return [flag.removeprefix(f"{name}=") for flag in joined if flag.startswith(f"{name}=")]


def parse(options: Options) -> Flags:
    given = dict(options)
    if unknown := sorted(given.keys() - Options.__annotations__.keys()):
        raise TypeError(f"unexpected keyword {unknown[0]!r}; Executor takes {', '.join(Options.__annotations__)}")
    if (python := options.get("python")) and str(python) != PYTHON:
        raise ValueError(f"python={python!r} must be {PYTHON!r}, because functions load only in the version that pickled them")
    if not python and (any(map(options.get, ("requirements", "extra", "group"))) or not options.get("image")):
        given["python"] = PYTHON
    other = texts("flags", given.pop("flags", None))
    for name in (text.split("=")[0] if text.startswith("--") else text[:2] for text in other):
        if name in KEYWORD_ONLY:
            raise ValueError(f"flags cannot contain {name}; pass it as a keyword")
        if name == "--" or name.startswith(RESERVED):
            raise ValueError(f"flags cannot contain {name}, because the executor defines the Job's tasks")
    if "--gang" in other and "--no-restart-all" not in other:
        # Each task's result is delivered by itself.
        other = [*other, "--no-restart-all"]
    uploads = given["upload"] = texts("upload", given.get("upload"))
    for file in map(Path, texts("requirements", given.get("requirements"))):
        if is_package(file, uploads):
            raise ValueError(f"requirements takes the paths of files, such as requirements.txt; write {file} into one")
        if file.exists() and not any(file.resolve().is_relative_to(place(it, Path.cwd())[0]) for it in uploads):
            uploads.append(str(file))
    connection = [text for name in CONNECTION for text in flag(name, given.pop(name, None))]
    run = [text for name, value in given.items() for text in flag(name, value)]
    return Flags(connection, run + other, uploads, "python" if given.get("python") else "python3")


def is_package(file: Path, uploads: Iterable[str]) -> bool:
    """Whether an entry of `requirements` is a requirement such as `numpy` or `numpy>=2`, and not a file."""
    if file.exists() or is_provided(file, uploads, Path.cwd()):
        return False
    return bool(set(file.name) & set("<=>[")) or (len(file.parts) == 1 and file.suffix not in (".txt", ".in", ".toml", ".lock"))


def flag(keyword: str, value: object) -> list[str]:
    name = "--" + keyword.replace("_", "-")
    if isinstance(value, bool):
        return [name] if value else []
    return [f"{name}={text}" for text in texts(keyword, value)]


def texts(keyword: str, value: object) -> list[str]:
    if value is None:
        return []
    if isinstance(value, (str, bytes, os.PathLike)):
        return [os.fsdecode(value)]
    if isinstance(value, (int, float)):
        return [f"{math.ceil(value)}s" if keyword in DURATIONS else str(value)]
    if isinstance(value, Mapping):
        return [f"{key}={text}" for key, item in value.items() for text in texts(keyword, item)]
    if isinstance(value, Iterable):
        return [text for item in value for text in texts(keyword, item)]
    raise TypeError(f"{keyword} must be a string, a path, a number or a list of them, not {type(value).__name__}")
