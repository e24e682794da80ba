"""`resume=True`: a second submission under a name continues the first."""

import contextlib
import dataclasses
import hashlib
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
# The flags of `job run` that `job retry` has too. The first change no result.
RESOURCES = {"--cpu", "--memory", "--max-memory", "--gpus", "--timeout", "--task-timeout", "--stall-timeout", "--queue"}
CHANGEABLE = {*RESOURCES, "--upload", "--exclude", "--follow-links", "--image", "--env"}
# These change no result either, but a retry keeps them.
SCHEDULING = {"--parallel", "--retries", "--requeue", "--priority-class", "--label"}


@dataclasses.dataclass(frozen=True)
class Version:
    """What a named Job runs with, as digests. It is stored with the Job's code."""

    # Of the function and the initializer.
    function: str
    # The uploaded modules that the client had imported, and the requirements files.
    files: dict[str, str]
    # By flag, and for `--env` by variable.
    settings: dict[str, str]
    # What has changed between the Job's attempts, whose results it has kept.
    mixed: list[str] = dataclasses.field(default_factory=list)

    @staticmethod
    def of(function: str, modules: dict[str, str], flags: Flags, cwd: Path) -> "Version":
        files = {f"the module {name}": value for name, value in modules.items()}
        for path in flags.values("--requirements"):
            with contextlib.suppress(OSError):
                files[path] = hashlib.sha256((cwd / path).read_bytes()).hexdigest()
        settings: dict[str, str] = {}
        for word in words_of(flags):
            flag, _, value = word.partition("=")
            key = f"{flag} {value.partition('=')[0]}" if flag == "--env" else flag
            settings[key] = hashlib.sha256(f"{settings.get(key)} {value}".encode(errors="replace")).hexdigest()
        return Version(function, files, settings)

    def write(self, directory: Path) -> None:
        (directory / VERSION_FILE).write_text(json.dumps(dataclasses.asdict(self)))

    @staticmethod
    def read(directory: Path) -> "Version | None":
        """None for a Job that was not named, or is from release 0.4."""
        try:
            stored = json.loads((directory / VERSION_FILE).read_text())
        except FileNotFoundError:
            return None
        return Version(stored["function"], stored["files"], stored["settings"], stored["mixed"])

    def changes_since(self, old: "Version") -> list[str]:
        """What can change a result."""
        changed = [] if self.function == old.function else ["the function"]
        changed += sorted(name for name in self.files.keys() & old.files.keys() if self.files[name] != old.files[name])
        return changed + [key for key in self.other_settings(old) if key not in RESOURCES | SCHEDULING]

    def other_settings(self, other: "Version") -> list[str]:
        return sorted({key for key, _ in self.settings.items() ^ other.settings.items()})

    def as_retry_of(self, old: "Version") -> "Version":
        """A retry can replace some settings, but remove none."""
        replaced = {key: value for key, value in self.settings.items() if key.partition(" ")[0] in CHANGEABLE}
        retry = dataclasses.replace(self, settings=old.settings | replaced)
        return dataclasses.replace(retry, mixed=list(dict.fromkeys([*old.mixed, *retry.changes_since(old)])))


def words_of(flags: Flags) -> list[str]:
    """Each flag with its value as one word."""
    words: list[str] = []
    for word in flags.run:
        if words and not word.startswith("-") and "=" not in words[-1]:
            words[-1] += f"={word}"
        else:
            words.append("--env" if word == "-e" else word)
    return words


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
    if not _payload.same_calls(uploads.calls().directory, payload.calls, payload.code):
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
    if old and not version.changes_since(old):
        older = f"; some may be from before {' and '.join(old.mixed)} changed" if old.mixed else ""
        return f"Job {job['name']} {state}{older}"
    difference = f"{' and '.join(version.changes_since(old))} changed since" if old else "its code may differ from yours"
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
    new = version.as_retry_of(old)
    new.write(payload.code)
    changes = [word for word in words_of(flags) if word.partition("=")[0] in CHANGEABLE]
    ran = cli.run("retry", name, *changes, payload.code_flag, f"--upload={uploads.calls().digest}", *_job.keep_payload(flags))
    if ran.returncode == USAGE:
        raise _job.usage_error(ran.stderr)
    # The response may have been lost, or another client may have been first.
    latest = _job.find(cli, name)
    if latest["uid"] == job["uid"]:
        raise ClusterError(ran.stderr)
    changed = " and ".join(new.changes_since(old))
    kept = f"; {changed} changed, and the results of the old code stay" if changed else ""
    notify(f"Job {latest['name']} runs the calls of {job['name']} that have no result{kept}")
    warnings = [line for line in _job.warnings_in(ran.stderr) if "the same as those" not in line]
    if ignored := new.other_settings(version):
        warnings.append(f"raftsman: warning: a resumed Job keeps its {', '.join(ignored)}; to change or remove that, choose another name=")
    return _job.from_event(latest), warnings
