"""A retry repeats no call that has returned, unless its files could be wrong."""

import json
import os
import re
import signal
import threading
import time

import pytest
import raftsman


def test_a_future_waits_for_its_retries(cluster, count):
    futures = cluster.executor(retries=1).submit_many(lambda it: 1 / (count(it) - it % 2), range(3), chunksize=3)
    assert [future.result() for future in futures] == [1, 1, 1]


def test_a_retry_loses_no_collected_file(cluster, count, tmp_path, capsys):
    def call(key):
        os.makedirs(f"/work/out/{key}")
        if count(key) == 1 and key == "b":
            raise OSError
        open(f"/work/out/{key}/file", "x").close()

    pool = cluster.executor(collect="out/", retries=1, workdir="/tmp")
    list(pool.map(call, "abcdef", chunksize=2, name="files"))
    assert ".raftsman-results" not in capsys.readouterr().err
    cluster.run("job", "download", "files")
    assert sorted(path.name for path in tmp_path.glob("files/*/out/*")) == list("abcdef")
    assert (tmp_path / "count-a").read_text() == "x"

    # Results with files are downloaded a few at a time.
    cluster.intercept("download", 'echo "$@" >>downloads')
    assert [future.result() for future in cluster.executor().attach("files")] == [None] * 6
    assert re.findall(r"--index=(\S+)", (tmp_path / "downloads").read_text()) == ["0,1", "2"]


def test_a_task_that_overwrites_a_restored_file_starts_over_without_using_a_retry(cluster, count, tmp_path):
    modes = iter("wa")

    def call(key):
        if count(key) == 1 and key == "b":
            raise OSError
        with open("rows", next(modes)) as file:
            file.write(key)

    list(cluster.executor(collect="rows", retries=1).map(call, "ab", chunksize=2, name="rows"))
    cluster.run("job", "download", "rows")
    assert (tmp_path / "rows/0/rows").read_text() == "ab"


def test_a_stopped_task_resumes(cluster, pool, count, tmp_path):
    def call(key):
        if (times := count(key)) == 1 and key == "b":
            time.sleep(3600)
        return times

    results = pool.map(call, "abc", chunksize=3, name="stopped")
    cluster.until(lambda: (tmp_path / "count-b").exists() and (tmp_path / "count-b").read_text())
    cluster.run("job", "suspend", "stopped")
    cluster.until(lambda: "Suspended" in cluster.run("job", "list", "stopped"))
    cluster.run("job", "resume", "stopped")
    assert list(results) == [1, 2, 1]


def test_a_call_out_of_memory_spares_the_others_and_is_repaired_by_job_retry(cluster, count, tmp_path):
    def call(size):
        open(f"out/{size}", "x").close()
        return b"x" * size and count(size)

    pool = cluster.executor(memory="64Mi", collect="out/")
    sizes = [1, 100_000_000, 2, 3]
    futures = pool.submit_many(call, sizes, chunksize=3, name="hungry")
    assert "OOMKilled" in str(futures[1].exception()) and futures[1].exception().reason == "OOMKilled"
    assert [futures[call].result() for call in (0, 2, 3)] == [1, 1, 1]
    cluster.until(lambda: "Failed" in cluster.run("job", "list", "hungry"))
    why = json.loads(cluster.run("job", "why", "hungry", "-o", "json"))
    assert why["reason"] == "OOMKilled" and "--memory 128Mi" in why["nextStep"]
    cluster.run("job", "retry", "hungry", "--memory=256Mi")
    assert [future.result() for future in pool.attach("hungry")] == [1, 1, 1, 1]
    cluster.run("job", "download", "hungry")
    assert {int(path.name) for path in tmp_path.glob("hungry/*/out/*")} == set(sizes)


def test_job_retry_takes_new_code(cluster, tmp_path):
    (tmp_path / "divisor").write_text("0")
    pool = cluster.executor(upload=".")
    future = pool.submit(lambda: 6 / int(open("divisor").read()))
    with pytest.raises(ZeroDivisionError):
        future.result()
    (tmp_path / "divisor").write_text("2")
    cluster.until(lambda: "Failed" in cluster.run("job", "list", future.job))
    cluster.run("job", "retry", future.job, "--upload=.")
    assert pool.attach(future.job)[0].result() == 3


def test_exit_code_247_of_another_job_is_no_oom_kill(cluster):
    script = "test -e state/ran && exit 247; touch state/ran; exec tail /dev/zero"
    flags = ["--image=host", "--memory=32Mi", "--retries=0", "--checkpoint=state/", "--checkpoint-exit-code=137"]
    cluster.run("job", "run", "-n", cluster.namespace, "--name=own", "--detach", *flags, "--", "sh", "-c", script)
    cluster.until(lambda: "Failed" in cluster.run("job", "list", "own"))
    failures = json.loads(cluster.run("job", "why", "own", "-o", "json"))["failures"]
    assert [(it["reason"], it["exitCode"]) for it in failures] == [("Error", 247)]


@pytest.fixture
def until_stopped(count):
    """A function for tasks, which returns on SIGTERM. The file `count-waiting` appears when it is ready for that."""

    def until_stopped():
        signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGTERM])
        count("waiting")
        signal.sigwait([signal.SIGTERM])

    return until_stopped


def suspend_and_resume(cluster, job):
    cluster.until((cluster.directory / "count-waiting").exists)
    cluster.run("job", "suspend", job)
    cluster.until(lambda: "Suspended" in cluster.run("job", "list", job))
    cluster.run("job", "resume", job)


def test_a_call_that_returns_on_a_suspension_runs_again(cluster, pool, count, until_stopped):
    future = pool.submit(lambda: until_stopped() if count("call") == 1 else "whole")
    suspend_and_resume(cluster, future.job)
    assert future.result() == "whole"


def test_a_call_that_returns_on_its_timeout_fails_and_is_retried(cluster, until_stopped, tmp_path):
    pool = cluster.executor(task_timeout=3)
    future = pool.submit(lambda: "whole" if (tmp_path / "retried").exists() else until_stopped())
    assert isinstance(future.exception(), raftsman.TaskFailed)
    (tmp_path / "retried").touch()
    cluster.until(lambda: "Failed" in cluster.run("job", "list", future.job))
    cluster.run("job", "retry", future.job, "--task-timeout=1h")
    assert pool.attach(future.job)[0].result() == "whole"


def test_a_call_that_leaves_a_thread_is_delivered(cluster, pool, monkeypatch):
    script = raftsman._payload.SCRIPT.replace("worker.main", "worker.shutdown.GRACE_SECONDS = 0\nworker.main")
    monkeypatch.setattr(raftsman._payload, "SCRIPT", script)
    future = pool.submit(lambda: threading.Thread(target=time.sleep, args=[3600], name="prefetcher").start())
    assert future.result() is None
    assert "threads left running: prefetcher" in cluster.run("job", "logs", future.job)


@pytest.fixture
def train(until_stopped):
    """Saves its first step, and waits to be stopped. Returns the step from which it resumed."""

    def train(key):
        state = raftsman.checkpoint_dir() / "step"
        step = int(state.read_text()) if state.exists() else 0
        os.makedirs("out", exist_ok=True)
        with open(f"out/{key}", "a") as file:
            file.write(str(step))
        if step == 0 and key == "long":
            state.write_text("1")
            until_stopped()
        return step

    return train


def test_a_call_resumes_from_its_directory_with_its_collected_files(cluster, train, tmp_path):
    future = cluster.executor(collect="out/").submit(train, "long")
    suspend_and_resume(cluster, future.job)
    assert future.result() == 1
    cluster.run("job", "download", future.job, "files")
    assert (tmp_path / "files/0/out/long").read_text() == "01"


def test_a_call_among_several_resumes_with_its_collected_files(cluster, train, tmp_path):
    futures = cluster.executor(collect="out/").submit_many(train, ["short", "long"], chunksize=2)
    suspend_and_resume(cluster, futures[0].job)
    assert [future.result() for future in futures] == [0, 1]
    cluster.run("job", "download", futures[0].job, "files")
    assert {path.name: path.read_text() for path in tmp_path.glob("files/0/out/*")} == {"short": "0", "long": "01"}


def limited_queue(cluster, name):
    limits = ["--cpu=1", "--default-run-time=8s", "--max-run-time=8s"]
    cluster.run("queue", "create", name, f"--cluster-queue={cluster.namespace}-{name}", *limits)
    return cluster.executor(queue=name, cpu=0.5)


def test_a_call_that_saves_nothing_fails_at_the_limit_of_its_queue(cluster, count, tmp_path):
    future = limited_queue(cluster, "unsaved").submit(lambda: count("call") == 1 and time.sleep(3600))
    assert isinstance(future.exception(), raftsman.TaskFailed)
    assert (tmp_path / "count-call").read_text() == "x"


def test_a_call_that_saves_continues_past_the_limit_of_its_queue(cluster, train):
    assert limited_queue(cluster, "saved").submit(train, "long").result() == 1
