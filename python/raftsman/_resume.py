"""`resume=True`: a second submission under a name continues the first."""

import dataclasses
import json
import tempfile
from pathlib import Path

from . import _job, _payload
from ._cli import USAGE, Cli, notify
from ._errors import ClusterError
from ._job import Job, Payload
from ._options import Flags
from ._results import indexes
from ._uploads import Uploads
from ._watch import Event

VERSION_FILE = f"{_payload.STEM}.version"
# The flags of `job run` that `job retry` has too.
CHANGEABLE = {
    *("--upload", "--exclude", "--follow-links", "--image", "--env", "--queue"),
    *("--cpu", "--memory", "--max-memory", "--gpus", "--timeout", "--task-timeout", "--stall-timeout"),
}


@dataclasses.dataclass(frozen=True)
class Version:
    """What a named Job was submitted with. It is stored with the Job's code."""

    # The digest of the function and the initializer, and of each uploaded module that the client had imported.
    function: str
    modules: dict[str, str]
    # The flags that a retry cannot change.
    fixed: list[str]

    def write(self, directory: Path) -> None:
        (directory / VERSION_FILE).write_text(json.dumps(dataclasses.asdict(self)))

    @staticmethod
    def read(directory: Path) -> "Version | None":
        """None for a Job that was not named, or is from release 0.4."""
        try:
            stored = json.loads((directory / VERSION_FILE).read_text())
        except FileNotFoundError:
            return None
        return Version(stored["function"], stored["modules"], stored["fixed"])

    def changed_code(self, old: "Version") -> list[str]:
        changed = [] if self.function == old.function else ["the function"]
        both = sorted(self.modules.keys() & old.modules.keys())
        return changed + [f"the module {name}" for name in both if self.modules[name] != old.modules[name]]


def split_flags(flags: Flags) -> tuple[list[str], list[str]]:
    """Those that a retry can change, and the others. Each becomes one word."""
    words: list[str] = []
    for word in flags.run:
        if words and not word.startswith("-") and "=" not in words[-1]:
            words[-1] += f"={word}"
        else:
            words.append(word)
    changeable = [word for word in words if word.partition("=")[0] in CHANGEABLE]
    return changeable, [word for word in words if word not in changeable]


def has_unfinished_tasks(job: Event) -> bool:
    ended = indexes(f"{job['completedIndexes']},{job['failedIndexes']}")
    return job["state"] not in ("Failing", "Terminating") and len(ended) < (job["completions"] or 1)


def resume(cli: Cli, flags: Flags, name: str, payload: Payload, version: Version) -> tuple[Job, list[str]]:
    """Returns the Job that has or will have the results, and warnings. Raises JobNotFound if there is none."""
    # A Job ends a moment after its last call.
    job = _job.find(cli, name, has_unfinished_tasks)
    found = _job.from_event(job)
    with tempfile.TemporaryDirectory(prefix="raftsman-") as directory:
        uploads = Uploads(cli, job, Path(directory))
        check_arguments(cli, name, job, uploads, payload)
        if job["end"] not in (None, "Complete"):
            return retry(cli, flags, name, job, uploads, payload, version)
        notify(describe_attachment(cli, name, job, uploads, version))
    return found, []


def check_arguments(cli: Cli, name: str, job: Event, uploads: Uploads, payload: Payload) -> None:
    if job["labels"].get(_job.ARGUMENTS) == _payload.calls_digest(payload.calls)[: _job.DIGEST_CHARACTERS]:
        return
    if not _payload.same_calls(uploads.calls().directory, payload.calls):
        raise ValueError(
            f"Job {name} has other arguments, so it cannot be resumed with these; choose another name=, "
            f"or get its results and arguments from {cli.attach_code(name)}"
        )


def describe_attachment(cli: Cli, name: str, job: Event, uploads: Uploads, version: Version) -> str:
    state = "is complete, so these are its stored results" if job["end"] else "has not ended, so this follows it"
    try:
        old = Version.read(uploads.code().directory)
    except ClusterError:
        old = None
    if old and not version.changed_code(old):
        return f"Job {job['name']} {state}"
    difference = f"{' and '.join(version.changed_code(old))} changed since" if old else "its code may differ from yours"
    remedy = "choose another name=" if job["end"] else f"run `{cli.command('cancel', name)}` and then resume again"
    return f"warning: Job {job['name']} {state}, but {difference}; to run the new code, {remedy}"


def retry(
    cli: Cli, flags: Flags, name: str, job: Event, uploads: Uploads, payload: Payload, version: Version
) -> tuple[Job, list[str]]:
    code = uploads.code()
    if code.directory.name != "code":
        raise ValueError(
            f"Job {name} is from release 0.4, whose function cannot be replaced; "
            f"run `{cli.command('retry', name)}`, or choose another name="
        )
    old = Version.read(code.directory) or version
    dataclasses.replace(version, fixed=old.fixed).write(payload.code)
    changes, _ = split_flags(flags)
    ran = cli.run("retry", name, *changes, payload.code_flag, f"--upload={uploads.calls().digest}", *_job.keep_payload(flags))
    if ran.returncode == USAGE:
        raise _job.usage_error(ran.stderr)
    # The response may have been lost, or another client may have been first.
    latest = _job.find(cli, name)
    if latest["uid"] == job["uid"]:
        raise ClusterError(ran.stderr)
    changed = " and ".join(version.changed_code(old))
    kept = f"; {changed} changed, and the results of the old code stay" if changed else ""
    notify(f"Job {latest['name']} runs the calls of {job['name']} that have no result{kept}")
    warnings = [line for line in _job.warnings_in(ran.stderr) if "the same as those" not in line]
    if ignored := sorted({word.partition("=")[0] for word in set(old.fixed) ^ set(version.fixed)}):
        warnings.append(f"raftsman: warning: a resumed Job keeps its {', '.join(ignored)}; to change that, choose another name=")
    return _job.from_event(latest), warnings
