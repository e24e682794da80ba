"""Explains why a task of one Job has failed."""

import functools

from ._cli import Cli
from ._errors import ClusterError
from ._watch import Event

MORE_MEMORY = "raise memory= or max_memory="
# The cluster's advice names flags and manifest fields. These are the executor's terms for it.
ADVICE = {"OOMKilled": MORE_MEMORY, "RunDeadlineExceeded": "raise task_timeout=", "Stalled": "raise stall_timeout="}


class Causes:
    def __init__(self, cli: Cli, name: str, uid: str, selector: str, *, can_retry: bool = True) -> None:
        self._can_retry = can_retry
        self._cli = cli
        self._name = name
        self._uid = uid
        self._selector = selector
        self._failures: dict[int, Event] = {}
        self._explanations: dict[tuple[str, int | None], str] = {}

    def record(self, event: Event) -> None:
        self._failures.update((failure["index"], failure) for failure in event["failures"])

    def exit_code(self, task: int) -> int | None:
        code: int | None = self._failures.get(task, {}).get("exitCode")
        return code

    def of_task(self, task: int, status: Event, *, with_log: bool) -> tuple[str, str]:
        """The reason and a text. `status` is the Job's, for a task that has no cause of its own."""
        cause = self._failures.get(task, status)
        reason = cause["reason"] or status["end"] or "Unknown"
        advice = ADVICE.get(reason, cause["nextStep"] if self._can_retry else "")
        text = f"{reason}: {cause['message'] or 'the Job was cancelled or deleted'}\n{advice}".strip()
        return reason, text + (self._explain(reason, cause["exitCode"]) if with_log and cause.get("exitCode") else "")

    def of_kill(self) -> tuple[str, str]:
        """For a call whose container was killed twice."""
        advice = f"; {MORE_MEMORY}" if self._was_out_of_memory else ""
        return "OOMKilled" if advice else "Killed", f"its container was killed{advice}{self._explain('Killed', None)}"

    @functools.cached_property
    def _was_out_of_memory(self) -> bool:
        """Whether that explains every SIGKILL in the Job."""
        jobs = self._cli.json("list", "-l", self._selector)["items"]
        incidents = [incident for job in jobs for incident in job.get("status", {}).get("incidents", ())]
        return {incident["reason"] for incident in incidents if incident.get("exitCode") == 137} == {"OOMKilled"}

    def _explain(self, reason: str, code: int | None) -> str:
        """The log lines that `job why` has for this failure, or else its notes on earlier attempts."""
        if (reason, code) not in self._explanations:
            try:
                why = self._cli.json("why", self._name, f"--uid={self._uid}")
                groups = [it for it in why["failures"] if (it["reason"], it["exitCode"]) == (reason, code)]
                lines = groups[0]["logLines"] if groups else why["notes"]
            except ClusterError as error:
                lines = [str(error)]
            self._explanations[reason, code] = "".join(f"\n  {line}" for line in lines)
        return self._explanations[reason, code]
