"""Runs calls as Jobs, which outlive this process.

    submit -> _payload (pickles) -> _job (`job run`) -> _task/worker, on the nodes
    Future <- _batch <- _results (`job download`) <- _watch (`job watch`)
"""

import contextlib
import tempfile
from collections.abc import Callable, Iterable
from pathlib import Path
from typing import Any

from . import _job, _payload, _resume
from ._context import Context
from ._errors import ClusterError, JobNotFound
from ._handle import Futures, JobControl
from ._job import Job, Payload
from ._options import Flags


class Jobs:
    def __init__(self, context: Context, flags: Flags) -> None:
        self._context = context
        self._flags = flags

    def submit(
        self, function: Callable[..., Any], calls: Iterable[_payload.Call], chunksize: int | None, name: str | None, resume: bool
    ) -> Futures[Any]:
        context = self._context
        with context.tracker.submission(), tempfile.TemporaryDirectory(prefix="raftsman-") as directory:
            payload = Payload(Path(directory))
            digest = context.write_code(payload, function, _payload.SCRIPT)
            payload.calls.mkdir()
            shape = _payload.write_calls(payload.calls, calls, chunksize)
            if not shape.calls:
                return Futures()
            # It connects while the Job is being created.
            context.tracker.watch()
            # A resume compares the modules with those of the earlier Job.
            context.report_differences(None if resume else "later Jobs run the new code, even if this process has not reloaded it")
            if name:
                job, warnings = self._submit_named(payload, shape, name, digest, resume)
            else:
                naming = [f"--name={_job.generate_name(function)}", "--generated-name"]
                job, warnings = _job.create(context.cli, self._flags, payload, shape, naming)
            context.warn(warnings)
            return self._follow(job)

    def attach(self, name: str) -> Futures[Any]:
        _job.check_name(name)
        with self._context.tracker.submission():
            return self._follow(_job.from_event(_job.find(self._context.cli, name)))

    def _submit_named(
        self, payload: Payload, shape: _payload.Shape, name: str, digest: str, resume: bool
    ) -> tuple[Job, list[str]]:
        cli = self._context.cli
        version = _resume.Version.of(digest, self._context.sources.digests(), self._flags, cli.cwd)
        version.write(payload.code)
        if resume:
            _job.check_name(name)
            with contextlib.suppress(JobNotFound):
                return _resume.resume(cli, self._flags, name, payload, version)
        arguments = _payload.calls_digest(payload.calls)[: _job.DIGEST_CHARACTERS]
        try:
            return _job.create(cli, self._flags, payload, shape, [f"--name={name}", f"--label={_job.ARGUMENTS}={arguments}"])
        except ClusterError as error:
            if not resume and cli.has_connected and cli.run("get", name).returncode == 0:
                raise ClusterError(f"{error}\nTo continue that Job, add resume=True.") from None
            raise

    def _follow(self, job: Job) -> Futures[Any]:
        batch = self._context.tracker.follow(job)
        futures = Futures(batch.pending.values(), JobControl(batch))
        self._context.tracker.start(batch)
        self._context.follow_output(job.name, job.uid)
        return futures
