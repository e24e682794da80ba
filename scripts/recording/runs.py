"""Leaves retries, reruns and backfills in the namespace `runs`, which the suite `compatibility::runs` continues."""

import contextlib
import tempfile

from .processes import PEERS, Dev, eventually, run

NAMESPACE = "runs"
BATCH = f"/apis/batch/v1/namespaces/{NAMESPACE}"
# The scheduled times in the names of Jobs, in minutes since 1970.
MARCH_1 = 29013120
MARCH_2 = 29014560
WRITE_DAY = 'echo "${CRONJOB_SCHEDULED_TIME%T*} $CODE" > out'
# The ranks wait for each other before one fails, because that stops the other.
RANK = """\
cat state/step log
echo "step $STEP" >> log
[ "$STEP" = 2 -a "$JOB_COMPLETION_INDEX" = 1 ] || echo "rank $JOB_COMPLETION_INDEX saved $STEP" > state/step
[ "$STEP" = 3 ] && exit
trap '' TERM
sleep 5
exit 1
"""


def cli(dev: Dev, *args: object) -> str:
    return dev.cli(*args[:2], f"--namespace={NAMESPACE}", *args[2:])


def run_job(dev: Dev, name: str, script: str, flags: list[str], condition: str) -> str:
    """Returns the Job's UID."""
    cli(dev, "job", "run", "--detach", f"--name={name}", "--image=busybox", *flags, "--", "sh", "-c", script)
    dev.wait(f"{BATCH}/jobs/{name}", condition)
    return str(dev.get(f"{BATCH}/jobs/{name}")["metadata"]["uid"])


def retry(dev: Dev, name: str, flags: list[str], condition: str) -> None:
    attempt = cli(dev, "job", "retry", name, "-o=name", *flags).strip().partition("/")[2]
    dev.wait(f"{BATCH}/jobs/{attempt}", condition)


def delete_job(dev: Dev, name: str) -> None:
    """Unlike `job cancel`, it leaves the Job's retries."""
    run(PEERS / "kubectl", f"--kubeconfig={dev.kubeconfig}", f"--namespace={NAMESPACE}", "delete", "job", name)


def create_cron_job(dev: Dev, name: str, script: str, *flags: str) -> None:
    """It is suspended, so it has no missed times however old the fixture is."""
    schedule = ["--schedule=@daily", "--time-zone=UTC", "--suspend"]
    cli(dev, "cron", "create", name, *schedule, "--image=busybox", *flags, "--", "sh", "-c", script)


def backfill(dev: Dev, name: str, last_day: int, *flags: str) -> None:
    cli(dev, "cron", "backfill", name, "--from=2025-03-01", f"--to=2025-03-0{last_day}", *flags)


def store_reused_name(dev: Dev) -> str:
    """Both Jobs of the name have failed and are deleted. The retry of the first exists. Returns the UID of the first."""
    first = run_job(dev, "reused", 'echo "first $FIXED" | tee out; [ "$FIXED" ] || exit 3', ["--collect=out"], "Failed")
    retry(dev, "reused", ["--env=FIXED=fixed"], "Complete")
    delete_job(dev, "reused")
    run_job(dev, "reused", 'echo "second $FIXED" | tee out; [ "$FIXED" ] || exit 4', ["--collect=out"], "Failed")
    delete_job(dev, "reused")
    return first


def store_cancelled_reruns(dev: Dev) -> None:
    """A rerun of two days is cancelled after the first, and the rerun of a single Job before it starts."""
    cli(dev, "queue", "create", "reruns", "--jobs=1")
    flags = ["--queue=reruns", "--collect=out"]
    create_cron_job(dev, "load", WRITE_DAY, *flags, "--env=CODE=old")
    create_cron_job(dev, "rollback", "true", "--after=load=Failed")
    backfill(dev, "load", 2)
    dev.wait(f"{BATCH}/jobs/load-{MARCH_2}", "Complete")
    run_job(dev, "once", "echo kept | tee out", flags, "Complete")

    cli(dev, "queue", "hold", "reruns")
    cli(dev, "job", "retry", "once", "--rerun")
    cli(dev, "job", "cancel", "once-r1")
    create_cron_job(dev, "load", WRITE_DAY, *flags, "--env=CODE=new", "--replace")
    backfill(dev, "load", 2, "--rerun")
    first = f"load-{MARCH_1}-r1"
    second = f"load-{MARCH_2}-r1"
    cli(dev, "job", "suspend", second)
    cli(dev, "queue", "resume", "reruns")
    dev.wait(f"{BATCH}/jobs/{first}", "Complete")
    cli(dev, "cron", "cancel", dev.get(f"{BATCH}/jobs/{first}")["metadata"]["labels"]["raftsman.io/backfill"])
    eventually(lambda: all(job["metadata"]["name"] != second for job in dev.get(f"{BATCH}/jobs")["items"]))


def store_unfinished_backfill(dev: Dev) -> None:
    """Of three days, the first has succeeded, the second waits in a held queue, and that queue had no room for the third."""
    cli(dev, "queue", "create", "short", "--jobs=1", "--max-length=1")
    create_cron_job(dev, "export", WRITE_DAY, "--queue=short", "--collect=out", "--env=CODE=old")

    def create_one_more() -> None:
        """The command fails when the queue is full."""
        cli(dev, "queue", "hold", "short")
        with contextlib.suppress(RuntimeError):
            backfill(dev, "export", 3)

    create_one_more()
    cli(dev, "queue", "resume", "short")
    dev.wait(f"{BATCH}/jobs/export-{MARCH_1}", "Complete")
    create_one_more()
    eventually(lambda: dev.get(f"{BATCH}/jobs/export-{MARCH_2}"))


def store_repeated_index(dev: Dev) -> None:
    """A retry repeats index 0, which has succeeded, and skips index 2, which has failed."""
    script = 'echo "$SIZE $ATTEMPT" | tee out; echo "{\\"by\\":\\"$ATTEMPT\\"}" > /dev/termination-log; ! grep -q "large first" out'
    run_job(dev, "grid", script, ["--each=SIZE=small,medium,large", "--env=ATTEMPT=first", "--collect=out"], "Failed")
    retry(dev, "grid", ["--index=0", "--skip-index=2", "--env=ATTEMPT=second"], "Complete")


def store_gang_checkpoint(dev: Dev) -> None:
    """Both ranks save in the first attempt. Only rank 0 saves in the second, so the gang must continue from the first."""
    run_job(dev, "gang", RANK, ["--array=2", "--gang", "--checkpoint=state/", "--collect=log", "--env=STEP=1"], "Failed")
    retry(dev, "gang", ["--env=STEP=2"], "Failed")


def store_recoveries(dev: Dev) -> None:
    """An accepted failure, a task that has outgrown its memory, a stalled task and a released result."""
    run_job(dev, "manual", "exit 1", [], "Failed")
    retry(dev, "manual", ["--accept=loaded by hand"], "Complete")
    hungry = 'echo "$JOB_MEMORY_MIB MiB"; [ "$FIXED" ] || exec dd if=/dev/zero of=/dev/null bs=200M count=1'
    run_job(dev, "hungry", hungry, ["--memory=32Mi", "--max-memory=64Mi"], "Failed")
    run_job(dev, "stalled", "exec sleep 600", ["--stall-timeout=1s", "--grace-period=1s"], "Failed")
    run_job(dev, "delivered", "echo parcel > out", ["--collect=out"], "Complete")
    with tempfile.TemporaryDirectory() as directory:
        cli(dev, "job", "download", "delivered", directory, "--release")


def store_runs(dev: Dev) -> dict[str, str]:
    """Returns what the suite cannot find by name."""
    dev.create("/api/v1/namespaces", NAMESPACE)
    first_reused = store_reused_name(dev)
    store_cancelled_reruns(dev)
    store_unfinished_backfill(dev)
    store_repeated_index(dev)
    store_gang_checkpoint(dev)
    store_recoveries(dev)
    return {"firstReused": first_reused}


def run_paths(dev: Dev) -> list[str]:
    """The paths of the namespace's Jobs and CronJobs."""
    return [f"{BATCH}/{kind}/{item['metadata']['name']}" for kind in ["jobs", "cronjobs"] for item in dev.get(f"{BATCH}/{kind}")["items"]]
