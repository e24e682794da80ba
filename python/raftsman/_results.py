"""Downloads the journals of finished tasks, and turns them into results and exceptions."""

import contextlib
import re
import tempfile
import threading
import time
from pathlib import Path

from ._causes import Causes
from ._cli import DENIED, UNREACHABLE, Cli, notify
from ._errors import ClusterError, TaskFailed
from ._job import Job
from ._pickling import Outcome, load_exception, load_result
from ._task import journal
from ._watch import Event

# The pauses before each download of files that should exist.
PAUSES = (0.0, 0.2, 1.0)
DOWNLOADS = threading.Semaphore(4)


def indexes(text: str) -> set[int]:
    """Parses a list such as `0-3,7`."""
    return {it for first, last in re.findall(r"(\d+)-?(\d*)", text) for it in range(int(first), int(last or first) + 1)}


class Results:
    def __init__(self, cli: Cli, job: Job) -> None:
        self.cli, self.job = cli, job
        self.causes = Causes(cli, job.name, job.uid, job.selector)

    def fetch(self, tasks: set[int], status: Event) -> dict[int, Outcome]:
        """The outcome of each call of these tasks, none of which will run again."""
        completed = tasks if status["end"] == "Complete" else tasks & indexes(status["completedIndexes"])
        failed = tasks & indexes(status["failedIndexes"])
        records: dict[int, tuple[int, bytes]] = {}
        # The history shortens long lists, so a task that is in neither may have a result.
        missing, problem = self._download(tasks - failed, completed, "", records)
        self._download(failed | (missing - completed), failed, "checkpoint", records)
        outcomes: dict[int, Outcome] = {}
        for task in sorted(tasks):
            place, calls = f"task {task} of Job {self.job.name}", self.job.shape.calls_of(task)
            for call in calls:
                kind, data = records.pop(call, (None, b""))
                if kind == journal.RETURNED:
                    outcomes[call] = load_result(data, place)
                elif kind == journal.RAISED:
                    outcomes[call] = None, load_exception(data, place)
                else:
                    lost = "ResultLost", f"its result cannot be downloaded: {problem}"
                    reason, text = lost if task in completed else self._cause(task, kind, data, status)
                    outcomes[call] = None, TaskFailed(f"call {call}, in {place}: {text}", reason, self.job.name, task)
            if (task in failed or task in missing) and not any(outcomes[call][1] for call in calls):
                reason, text = self._cause(task, journal.RETURNED, b"", status)
                text = f"{place} failed after its calls had returned: {text}"
                if self.job.collects:
                    outcomes.update((call, (None, TaskFailed(text, reason, self.job.name, task))) for call in calls)
                elif status["end"] != "Cancelled":
                    notify(text)
        return outcomes

    def _download(
        self, tasks: set[int], expected: set[int], area: str, records: dict[int, tuple[int, bytes]]
    ) -> tuple[set[int], str]:
        """Adds to `records`. Returns the tasks without a journal, and the command's message."""
        missing, problem = set(tasks), ""
        for pause in PAUSES if tasks else ():
            time.sleep(pause)
            with DOWNLOADS, tempfile.TemporaryDirectory(prefix="raftsman-") as directory:
                flags = [f"--uid={self.job.uid}", f"--index={','.join(map(str, sorted(missing)))}"]
                if area:
                    flags.append(f"--{area}")
                elif self.job.is_disposable:
                    flags.append("--release")
                ran = self.cli.run("download", self.job.name, directory, *flags)
                problem = ran.stderr
                if ran.returncode in (UNREACHABLE, DENIED):
                    raise ClusterError(problem)
                for task in list(missing):
                    with contextlib.suppress(FileNotFoundError):
                        path = str(Path(directory, area, str(task), journal.FILE))
                        records.update(journal.read(path))
                        missing.remove(task)
            if not missing & expected:
                break
        return missing, problem

    def _cause(self, task: int, kind: int | None, data: bytes, status: Event) -> tuple[str, str]:
        if kind == journal.CRASHED:
            return "Error", f"its process {data.decode()}; see `{self.cli.command('logs', self.job.name, f'--index={task}')}`"
        if kind == journal.KILLED:
            return self.causes.of_kill()
        # A task that fails before its first call, as when requirements do not resolve, says why only in its log.
        return self.causes.of_task(task, status, with_log=kind is None)
