"""Creates and finds the Jobs of executors. Their labels say how the calls are divided among the tasks."""

import contextlib
import json
import queue
import re
import secrets
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

from ._cli import DENIED, UNREACHABLE, USAGE, Cli, notify
from ._errors import ClusterError, JobNotFound
from ._options import PYTHON, Flags
from ._payload import DIRECTORY, STEM, Shape
from ._task import journal
from ._watch import Event, Watch

SUBMISSION, CALLS, CHUNKSIZE, VERSION = (f"python.raftsman.io/{it}" for it in ("id", "calls", "chunksize", "version"))
COLLECTS = "python.raftsman.io/collects"
# The beginning of the digest of a named Job's arguments.
ARGUMENTS = "python.raftsman.io/arguments"
DIGEST_CHARACTERS = 48
WORKERS = "python.raftsman.io/workers"
# The lines of `job run` that the caller sees.
NOTICE = re.compile(r"[Ww]arning:|skipped .*ignore\)")
# 137 is SIGKILL, which running out of memory sends to the whole container.
CONTINUE_AFTER_KILL = ["--checkpoint-exit-code=137", "--max-continuations=20"]


@dataclass(frozen=True)
class Job:
    name: str
    uid: str
    # Selects this Job and its retries, but no later Job of the same name.
    selector: str
    shape: Shape
    # Whether its results also have the user's files.
    collects: bool
    # Whether its results may be evicted once they are delivered.
    is_disposable: bool = False


@dataclass(frozen=True)
class Created:
    name: str
    uid: str
    selector: str
    warnings: list[str]


@dataclass(frozen=True)
class Payload:
    """The executor's two uploads. A retry tells uploads apart by the names of their directories."""

    root: Path

    @property
    def code(self) -> Path:
        return self.root / "raftsman-code"

    @property
    def calls(self) -> Path:
        return self.root / "raftsman-calls"

    @property
    def code_flag(self) -> str:
        return f"--upload={self.code}:{DIRECTORY}/code"


def generate_name(function: object) -> str:
    words = re.findall("[a-z0-9]+", str(getattr(getattr(function, "func", function), "__name__", "")).lower())
    return with_suffix("-".join(words)[:30].rstrip("-") or "python")


def with_suffix(stem: str) -> str:
    return f"{stem}-{secrets.token_hex(5)}"


def create(cli: Cli, flags: Flags, payload: Payload, shape: Shape, naming: list[str]) -> tuple[Job, list[str]]:
    """Returns the Job and the command's warnings."""
    args = [*naming, f"--array={shape.tasks}", f"--label={CALLS}={shape.calls}", f"--label={CHUNKSIZE}={shape.chunksize}"]
    args += [f"--upload={payload.calls}:{DIRECTORY}/calls", f"--collect={journal.FILE}", f"--checkpoint={journal.DIRECTORY}/"]
    if shape.chunksize > 1:
        args += CONTINUE_AFTER_KILL
    if collects := bool(paths := flags.values("--collect")):
        args += [f"--label={COLLECTS}=true", f"--env={journal.COLLECTS}={json.dumps(paths)}"]
    created = run(cli, flags, payload, args)
    is_disposable = "--generated-name" in naming and not collects
    return Job(created.name, created.uid, created.selector, shape, collects, is_disposable), created.warnings


def run(cli: Cli, flags: Flags, payload: Payload, more: list[str]) -> Created:
    """Creates a Job that runs the payload's script.

    A response can be lost. The name keeps a repeated request from creating a second Job, and the label tells
    whether the Job that has the name is this one.
    """
    selector = f"{SUBMISSION}={secrets.token_hex(16)}"
    args = [*flags.run, payload.code_flag, *more, "--detach", "--output=json", f"--label={selector}"]
    args += [f"--label={VERSION}={PYTHON}", *keep_payload(flags)]
    args += ["--", flags.interpreter, "-u", f"{DIRECTORY}/code/{STEM}.py"]
    uncertain = f"`{cli.command('list', '-l', selector)}` shows whether the Job was created"
    try:
        for _ in range(2):
            ran = cli.run("run", *args)
            if ran.returncode in (USAGE, DENIED, UNREACHABLE):
                break
            for found in cli.json("list", "-l", selector)["items"] if ran.returncode else [json.loads(ran.stdout)]:
                return Created(found["metadata"]["name"], found["metadata"]["uid"], selector, warnings_in(ran.stderr))
    except KeyboardInterrupt:
        notify(f"interrupted; {uncertain}")
        raise
    except ClusterError:
        raise ClusterError(ran.stderr) from None
    if ran.returncode == USAGE:
        raise usage_error(ran.stderr)
    raise ClusterError(f"{ran.stderr}\n{uncertain}" if ran.returncode == UNREACHABLE else ran.stderr)


def keep_payload(flags: Flags) -> list[str]:
    """The user's patterns apply to all uploads."""
    return [f"--exclude=!{STEM}.*"] if flags.values("--exclude") else []


def warnings_in(stderr: str) -> list[str]:
    return [line for line in stderr.splitlines() if NOTICE.search(line) and journal.DIRECTORY not in line]


def usage_error(stderr: str) -> ValueError:
    return ValueError(stderr.removesuffix("For more information, try '--help'.").strip())


def check_name(name: str) -> None:
    if not re.fullmatch(r"[a-z0-9]([a-z0-9.-]{0,61}[a-z0-9])?", name):
        raise ValueError(f"invalid Job name: {name!r}")


def find(cli: Cli, request: str, until: Callable[[Event], bool] = lambda _: True) -> Event:
    """The first state of a Job that has ended or that `until` accepts. `request` is a line of `job watch --stdin`."""
    events: queue.SimpleQueue[Event] = queue.SimpleQueue()
    with contextlib.closing(Watch(cli)) as watch:
        watch.follow(request, events.put)
        while (event := events.get())["type"] != "job" or not (event["end"] or until(event)):
            if event["type"] == "lost":
                raise ClusterError(event["message"])
    cli.has_connected = True
    if event["end"] == "NotFound":
        raise JobNotFound(f"Job {event['name']} is neither in the namespace nor in `raftsman job history`")
    return event


def from_labels(name: str, uid: str, labels: dict[str, str]) -> Job:
    if WORKERS in labels:
        raise ValueError(f"Job {name} has warm workers, whose results are not stored; give a map a name= to attach to it")
    if not {SUBMISSION, CALLS, CHUNKSIZE, VERSION} <= labels.keys():
        raise ValueError(f"Job {name} was not created by an Executor; use `raftsman job download {name}`")
    if labels[VERSION] != PYTHON:
        raise ValueError(f"the results of Job {name} need Python {labels[VERSION]}, but this is Python {PYTHON}")
    shape = Shape(int(labels[CALLS]), int(labels[CHUNKSIZE]))
    return Job(name, uid, f"{SUBMISSION}={labels[SUBMISSION]}", shape, COLLECTS in labels)


def from_event(event: Event) -> Job:
    return from_labels(event["name"], event["uid"], event["labels"])
