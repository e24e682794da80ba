"""The interruptions. Each submits the work, interrupts it at a gate, and lets it continue."""

import json
import re
from collections.abc import Callable
from functools import partial

from cluster import CORE, JOBS, LOST_TIMEOUT, TIMEOUT, Cluster, Failure, require, wait
from program import EXIT, EXIT_CODE, INTERVALS, STEPS, USR1
from shapes import JOB, Task
from volume import CHECKPOINT_EXIT, DIE_WHILE_SAVING, EXHAUST_MEMORY, FAIL, PROCEED, Entry, Volume

# The time limits leave a Pod several seconds to start, and a slow save several seconds to finish.
LIMIT = "14s"
SIGNAL_BEFORE_LIMIT = "7s"


class Run:
    """One shape on one cluster, with the actions of which the interruptions consist."""

    def __init__(self, cluster: Cluster, volume: Volume, shape: type[Task], way: str):
        self.cluster = cluster
        self.volume = volume
        self.shape = shape
        self.way = way
        # For each task, the steps that may run twice.
        self.may_repeat: dict[int, range] = {}
        self.must_restart = True

    def submit(
        self, gates: list[int], *flags: str, has_limit: bool = False, has_exit_code: bool = False, has_checkpoint: bool = True
    ) -> None:
        all_flags = list(flags)
        if self.way in (USR1, EXIT):
            all_flags += [f"--signal=USR1@{SIGNAL_BEFORE_LIMIT}"] if has_limit else ["--signal=USR1@1m", "--task-timeout=1h"]
        if self.way == EXIT or has_exit_code:
            all_flags.append(f"--checkpoint-exit-code={EXIT_CODE}")
        self.work = self.shape(self.cluster, self.volume, self.way, gates)
        if not has_checkpoint:
            self.work.checkpoint_flags = []
        self.work.submit(all_flags)

    def wait(self, what: str, probe: Callable, timeout: float = TIMEOUT):
        """Gives up as soon as the Job cannot end well."""

        def checked_probe():
            require(not self.volume.entries("mismatch"), "the ranks started from different steps")
            return probe() or self.cluster.require_not_failed(self.work.job)

        return wait(what, checked_probe, timeout)

    def reach(self, step: int, timeout: float = TIMEOUT) -> list[Entry]:
        def arrived():
            is_complete = self.cluster.condition(self.work.job, "Complete")
            require(not is_complete, f"the Job completed before step {step}")
            return self.volume.at_gate(step, self.shape.tasks)

        return self.wait(f"all tasks to reach step {step}", arrived, timeout)

    def wait_until_stopped(self, held: list[Entry]) -> None:
        wait(f"the attempts at step {held[0].step} to be stopped", lambda: self.volume.have_ended(held))

    def wait_until_no_pod_runs(self) -> None:
        self.wait("the Job's Pods to end", lambda: not {"Pending", "Running"} & set(self.cluster.pod_phases(self.work.job)))
        self.cluster.require_not_failed(self.work.job)

    def affected(self, held: list[Entry], task: int) -> list[Entry]:
        """The attempts that end with that of `task`."""
        return held if self.shape.gang else [held[task]]

    def release_others(self, held: list[Entry], affected: list[Entry]) -> None:
        self.volume.order([entry for entry in held if entry not in affected], PROCEED)

    def allow_repeats(self, attempts: list[Entry], stored_step: int) -> None:
        self.may_repeat = {entry.task: range(stored_step + 1, entry.step + 1) for entry in attempts}

    def suspend_and_resume(self, held: list[Entry]) -> None:
        self.cluster.cli("job", "suspend", JOB)
        self.wait_until_stopped(held)
        self.wait_until_no_pod_runs()
        self.cluster.cli("job", "resume", JOB)

    def store_checkpoint(self, step: int) -> None:
        """Ends the attempts at this gate in an orderly way, which stores a checkpoint in every way to save."""
        held = self.reach(step)
        if self.way == EXIT:
            self.volume.order(held, CHECKPOINT_EXIT)
        else:
            self.suspend_and_resume(held)

    def pass_when_stored(self, step: int) -> None:
        """Holds the attempts at this gate until their nodes have stored its checkpoint. They keep running."""
        held = self.reach(step)
        savers = 1 if self.shape.only_rank_0_saves else self.shape.tasks

        def is_stored() -> bool:
            steps = [json.loads(file.read_text())[0] for file in self.cluster.stored_files(JOB, "state.json")]
            return steps.count(step) >= savers

        self.wait(f"the checkpoint of step {step} to be stored", is_stored, LOST_TIMEOUT)
        self.volume.order(held, PROCEED)

    def wait_until_frozen(self, held: list[Entry]) -> None:
        wait(f"the attempts at step {held[0].step} to be frozen", lambda: self.volume.are_frozen(held))

    def drain(self, node: str, affected: list[Entry]) -> None:
        self.cluster.cli("node", "drain", node)
        self.wait_until_stopped(affected)
        self.cluster.cli("node", "uncordon", node)

    def restore(self, held: list[Entry]) -> None:
        self.cluster.restore_paused()
        require(self.cluster.api(f"{JOBS}/{JOB}")["spec"].get("suspend"), "the restore paused nothing")
        # The restored cluster knows nothing of the attempts that run, and the nodes have ended those that it knows.
        self.wait_until_stopped(held)
        self.wait_until_no_pod_runs()
        self.cluster.cli("job", "resume", "--restored")


def preemption(run: Run) -> None:
    run.cluster.create_queues()
    run.submit([4], "--queue=guest")
    held = run.reach(4)
    run.cluster.reclaim_gpus()
    require(run.volume.have_ended(held), "the owner ran without a preemption")


def drain(run: Run) -> None:
    run.submit([4])
    held = run.reach(4)
    affected = run.affected(held, -1)
    run.drain(held[-1].node, affected)
    run.release_others(held, affected)


def drain_after_a_rank_finished(run: Run) -> None:
    run.submit([STEPS])
    first, second = run.reach(STEPS)
    run.volume.order([second], PROCEED)
    run.wait("rank 1 to succeed", lambda: "Succeeded" in run.cluster.pod_phases(JOB))
    run.drain(first.node, [first])


def suspension(run: Run) -> None:
    run.submit([4])
    run.suspend_and_resume(run.reach(4))


def queue_limit(run: Run) -> None:
    run.cluster.create_queues(f"--default-run-time={LIMIT}")
    run.submit([4], "--queue=guest", has_limit=True)
    run.wait_until_stopped(run.reach(4))


def task_timeout(run: Run) -> None:
    # A checkpoint exit after the signal uses no retry.
    run.submit([4], f"--task-timeout={LIMIT}", *([] if run.way == EXIT else ["--retries=1"]), has_limit=True)
    run.wait_until_stopped(run.reach(4))


def timeout(run: Run) -> None:
    if run.way == EXIT:
        # With a continuation left, the task would finish between its signal and the deadline.
        run.submit([2, 4], f"--timeout={LIMIT}", "--max-continuations=1", has_limit=True)
        run.store_checkpoint(2)
    else:
        run.submit([4], f"--timeout={LIMIT}", has_limit=True)
    run.wait_until_stopped(run.reach(4))
    failed = wait("the Job to fail", lambda: run.cluster.condition(JOB, "Failed"))
    # After its signal, a task fails before the Job's deadline.
    require(run.way in (USR1, EXIT) or failed["reason"] == "DeadlineExceeded", f"the Job failed with {failed['reason']}")
    run.work.retry("--timeout=1h")


def checkpoint_exit(run: Run) -> None:
    run.submit([4, 8], has_exit_code=True)
    for step in (4, 8):
        run.volume.order(run.reach(step), CHECKPOINT_EXIT)


def refused_checkpoint_exit(run: Run) -> None:
    try:
        run.submit([], has_exit_code=True)
    except ValueError as error:
        require("--checkpoint-exit-code" in str(error), f"refused for another reason: {error}")
    else:
        raise Failure("a checkpoint exit code was accepted")


def crash(run: Run, task: int) -> None:
    run.submit([4, 8], "--requeue")
    run.store_checkpoint(4)
    held = run.reach(8)
    affected = run.affected(held, task)
    run.cluster.crash(held[task].node)
    require(run.volume.have_ended([held[task]]), "the task survived the crash of its node")
    run.cluster.lose_unsynced_data(held[task].node, run.volume.live_inode(held[task]))
    run.cluster.boot(held[task].node)
    run.allow_repeats(affected, stored_step=4)
    run.release_others(held, affected)


def lost_node(run: Run) -> None:
    run.submit([4, 8, 10])
    run.pass_when_stored(4)
    held = run.reach(8)
    affected = run.affected(held, 0)
    run.cluster.crash(held[0].node)
    run.cluster.boot("node-spare")
    run.allow_repeats(affected, stored_step=4)
    run.release_others(held, affected)
    run.volume.order(run.reach(10, LOST_TIMEOUT), PROCEED)


def outage(run: Run) -> None:
    run.submit([4])
    held = run.reach(4)
    run.cluster.crash_server()
    try:
        run.wait_until_frozen(held)
    finally:
        run.cluster.boot_server()
    run.volume.order(held, PROCEED)
    run.must_restart = False


def partition(run: Run) -> None:
    run.submit([4, 8, 10])
    run.pass_when_stored(4)
    held = run.reach(8)
    cut = held[:1]
    affected = run.affected(held, 0)
    run.cluster.cut_off(cut[0].node)
    run.cluster.boot("node-spare")
    run.wait_until_frozen(cut)
    ticks = run.volume.last_ticks(cut)
    run.allow_repeats(affected, stored_step=4)
    run.release_others(held, affected)
    replacements = run.reach(10, LOST_TIMEOUT)
    run.cluster.heal()
    run.wait_until_stopped(cut)
    require(run.volume.last_ticks(cut) == ticks, "the frozen attempt ran again after it was replaced")
    run.volume.order(replacements, PROCEED)


def killed_while_saving(run: Run) -> None:
    # The kill uses the retry. The attempt that then fails on the torn file must use none.
    run.submit([4, 8], "--retries=1")
    run.pass_when_stored(4)
    held = run.reach(8)
    affected = run.affected(held, 0)
    run.volume.order(held[:1], DIE_WHILE_SAVING)
    run.wait_until_stopped(affected)
    run.allow_repeats(affected, stored_step=4)
    run.release_others(held, affected)


def drain_without_retry(run: Run) -> None:
    run.submit([4], has_checkpoint=False)
    held = run.reach(4)
    node = held[-1].node
    drained = run.cluster.attempt("node", "drain", node, "--timeout=3s")
    require(drained.returncode == 1 and JOB in drained.stdout, f"the drain exited with {drained.returncode}: {drained.stdout}")
    require(not any(run.volume.have_ended([entry]) for entry in held), "the drain stopped a task that cannot run again")
    run.volume.order(held, PROCEED)
    run.cluster.cli("node", "drain", node)
    run.cluster.cli("node", "uncordon", node)
    run.must_restart = False


def failure(run: Run) -> None:
    run.submit([4, 8], "--retries=1")
    run.store_checkpoint(4)
    held = run.reach(8)
    run.volume.order([held[-1]], FAIL)
    run.wait("the planned failure", lambda: run.volume.entries("fail"))
    if run.way == EXIT:
        # The failed attempt has saved nothing, so its rows must be dropped with its steps.
        run.allow_repeats([held[-1]], stored_step=4)
    run.release_others(held, run.affected(held, -1))


def stall(run: Run) -> None:
    # A program prints nothing while it waits at a gate.
    run.submit([4], f"--stall-timeout={LIMIT}", "--retries=1")
    run.wait_until_stopped(run.reach(4))


def out_of_memory(run: Run) -> None:
    run.submit([4, 8], "--memory=128Mi", "--max-memory=256Mi")
    run.store_checkpoint(4)
    held = run.reach(8)
    affected = run.affected(held, -1)
    run.volume.order([held[-1]], EXHAUST_MEMORY)
    run.wait_until_stopped(affected)
    if run.way not in INTERVALS:
        # The killed attempt has saved nothing.
        run.allow_repeats(affected, stored_step=4)
    run.release_others(held, affected)


def full_quota(run: Run) -> None:
    cluster = run.cluster
    cluster.create_queues()
    run.submit([4], "--queue=guest")
    held = run.reach(4)
    quota = {"apiVersion": "v1", "kind": "ResourceQuota", "metadata": {"name": "full"}, "spec": {"hard": {"raftsman.io/files": "1"}}}
    cluster.api(f"{CORE}/resourcequotas", "POST", quota)

    def refuses_uploads():
        probe = cluster.directory / "probe"
        with probe.open("a") as file:
            file.write("new content\n")
        result = cluster.attempt("files", "upload", probe)
        return result.returncode != 0 and "quota" in result.stdout.lower()

    wait("the quota to take effect", refuses_uploads)
    cluster.reclaim_gpus()
    require(run.volume.have_ended(held), "the owner ran without a preemption")
    run.wait("`job why` to mention the files", lambda: re.search(r"\bfiles\b", cluster.attempt("job", "why", JOB).stdout, re.IGNORECASE))
    cluster.api(f"{CORE}/resourcequotas/full", "DELETE")


def restore(run: Run) -> None:
    run.submit([2, 4, 8, 10])
    run.store_checkpoint(2)
    run.reach(4)
    run.cluster.save_snapshot()
    run.store_checkpoint(4)
    run.store_checkpoint(8)
    held = run.reach(10)
    run.restore(held)
    run.allow_repeats(held, stored_step=8)


def restore_after_success(run: Run) -> None:
    run.submit([4, 8])
    run.store_checkpoint(4)
    held = run.reach(8)
    run.cluster.save_snapshot()
    run.volume.order(held, PROCEED)
    run.cluster.wait_until_complete(JOB)
    run.restore(held)
    # A success stores no checkpoint.
    run.may_repeat = {entry.task: range(5, STEPS + 1) for entry in held}


INTERRUPTIONS = {
    "preemption": preemption,
    "drain": drain,
    "drain-finished-rank": drain_after_a_rank_finished,
    "drain-without-retry": drain_without_retry,
    "suspension": suspension,
    "queue-limit": queue_limit,
    "task-timeout": task_timeout,
    "timeout": timeout,
    "checkpoint-exit": checkpoint_exit,
    "crash": partial(crash, task=0),
    "crash-of-rank-1": partial(crash, task=1),
    "lost-node": lost_node,
    "outage": outage,
    "partition": partition,
    "killed-while-saving": killed_while_saving,
    "failure": failure,
    "stall": stall,
    "out-of-memory": out_of_memory,
    "full-quota": full_quota,
    "restore": restore,
    "restore-after-success": restore_after_success,
}
# These wait for a node's toleration to end.
NEED_SHORT_TOLERATION = ("lost-node", "outage", "partition")
