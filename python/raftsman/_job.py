"""Creates and finds the Jobs of executors. Their labels say how the calls are divided among the tasks."""

import json
import re
import secrets
from dataclasses import dataclass
from pathlib import Path

from ._cli import DENIED, UNREACHABLE, USAGE, Cli, notify
from ._errors import ClusterError
from ._options import PYTHON, Flags
from ._payload import DIRECTORY, STEM, Shape
from ._task import journal

SUBMISSION, CALLS, CHUNKSIZE, VERSION = (f"python.raftsman.io/{it}" for it in ("id", "calls", "chunksize", "version"))
COLLECTS = "python.raftsman.io/collects"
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


def generate_name(function: object) -> str:
    words = re.findall("[a-z0-9]+", str(getattr(getattr(function, "func", function), "__name__", "")).lower())
    return f"{'-'.join(words)[:30].rstrip('-') or 'python'}-{secrets.token_hex(5)}"


def create(cli: Cli, flags: Flags, payload: Path, shape: Shape, naming: list[str]) -> tuple[Job, list[str]]:
    """Returns the Job and the command's warnings.

    A response can be lost. The name keeps a repeated request from creating a second Job, and the label tells
    whether the Job that has the name is this one.
    """
    selector = f"{SUBMISSION}={secrets.token_hex(16)}"
    labels = [selector, f"{CALLS}={shape.calls}", f"{CHUNKSIZE}={shape.chunksize}", f"{VERSION}={PYTHON}"]
    args = [*flags.run, *naming, "--detach", "--output=json", f"--array={shape.tasks}", f"--upload={payload}:{DIRECTORY}"]
    args += [f"--collect={journal.FILE}", f"--checkpoint={journal.DIRECTORY}/", *(f"--label={it}" for it in labels)]
    if flags.values("--exclude"):
        args.append(f"--exclude=!{STEM}.*")
    if shape.chunksize > 1:
        args += CONTINUE_AFTER_KILL
    if collects := bool(paths := flags.values("--collect")):
        args += [f"--label={COLLECTS}=true", f"--env={journal.COLLECTS}={json.dumps(paths)}"]
    args += ["--", flags.interpreter, "-u", f"{DIRECTORY}/{STEM}.py"]
    uncertain = f"`raftsman job list -l {selector}` shows whether the Job was created"
    try:
        for _ in range(2):
            ran = cli.run("run", *args)
            if ran.returncode in (USAGE, DENIED, UNREACHABLE):
                break
            for found in cli.json("list", "-l", selector)["items"] if ran.returncode else [json.loads(ran.stdout)]:
                warnings = [it for it in ran.stderr.splitlines() if NOTICE.search(it) and journal.DIRECTORY not in it]
                return Job(found["metadata"]["name"], found["metadata"]["uid"], selector, shape, collects), warnings
    except KeyboardInterrupt:
        notify(f"interrupted; {uncertain}")
        raise
    except ClusterError:
        raise ClusterError(ran.stderr) from None
    if ran.returncode == USAGE:
        raise ValueError(ran.stderr.removesuffix("For more information, try '--help'.").strip())
    raise ClusterError(f"{ran.stderr}\n{uncertain}" if ran.returncode == UNREACHABLE else ran.stderr)


def from_labels(name: str, uid: str, labels: dict[str, str]) -> Job:
    if not {SUBMISSION, CALLS, CHUNKSIZE, VERSION} <= labels.keys():
        raise ValueError(f"Job {name} was not created by an Executor; use `raftsman job download {name}`")
    if labels[VERSION] != PYTHON:
        raise ValueError(f"the results of Job {name} need Python {labels[VERSION]}, but this is Python {PYTHON}")
    shape = Shape(int(labels[CALLS]), int(labels[CHUNKSIZE]))
    return Job(name, uid, f"{SUBMISSION}={labels[SUBMISSION]}", shape, COLLECTS in labels)
