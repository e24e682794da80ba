"""Every future ends, with its cause."""

import ctypes
import subprocess
import threading
import time

import pytest
from raftsman import ClusterError, TaskFailed, _payload, _tracker


def test_each_task_has_its_own_cause(cluster):
    calls = [lambda: b"x" * 10**9, lambda: ctypes.string_at(0), lambda: {}["key"]]
    futures = cluster.executor(memory="64Mi").submit_many(lambda call: call(), calls)
    memory, crash, raised = (future.exception() for future in futures)
    assert memory.reason == "OOMKilled" and "64Mi" in str(memory)
    assert "SIGSEGV" in str(crash) and crash.index == 1
    assert isinstance(raised, KeyError) and '{}["key"]' in str(raised.__cause__)


def test_a_failure_before_the_first_call_shows_the_log(pool, monkeypatch):
    monkeypatch.setattr(_payload, "SCRIPT", _payload.SCRIPT.replace("!=", "=="))
    with pytest.raises(TaskFailed, match="the image has Python"):
        pool.submit(int).result()


def test_a_bad_value_is_rejected(cluster):
    with pytest.raises(ValueError, match="--memory"):
        cluster.executor(memory="much").submit(int)


def test_a_deadline(cluster):
    assert cluster.executor(timeout=1).submit(time.sleep, 3600).exception().reason == "DeadlineExceeded"


def test_a_job_says_why_it_waits_until_someone_cancels_it(cluster, caplog, monkeypatch):
    monkeypatch.setattr(_tracker, "WAIT_LOG_SECONDS", 0.1)
    future = cluster.executor(cpu=5000).submit(int)
    cluster.until(lambda: "cpu" in caplog.text.lower())
    cluster.run("job", "cancel", future.job)
    assert future.exception().reason == "Cancelled"


def test_a_call_whose_files_are_not_collected_has_failed(cluster, pool):
    future = cluster.executor(collect="absent").submit(int)
    assert future.exception().reason == pool.attach(future.job)[0].exception().reason == "CollectFailed"


def test_results_arrive_when_no_thread_can_start(pool, monkeypatch):
    def start(thread, original=threading.Thread.start):
        if thread.name != "raftsman-watch":
            raise RuntimeError("can't create new thread at interpreter shutdown")
        original(thread)

    monkeypatch.setattr(threading.Thread, "start", start)
    assert pool.submit(abs, -1).result() == 1


def test_a_deleted_result(cluster, pool):
    assert list(pool.map(abs, [1], name="gone")) == [1]
    cluster.run("job", "watch", "gone")
    cluster.run("files", "delete", "job/gone")
    assert pool.attach("gone")[0].exception().reason == "ResultLost"


@pytest.mark.parametrize(
    ("verb", "fault"),
    [
        ("run", "exit 3"),
        ("run", '"$real" "$@" >/dev/null; exit 3'),
        ("run", '"$real" "$@" >/dev/null; exit 1'),
        ("watch", "read -r request; kill -9 $$"),
        ("download", "kill -9 $$"),
    ],
)
def test_a_passing_fault_loses_and_duplicates_nothing(cluster, tmp_path, verb, fault):
    cluster.intercept(verb, f"if once; then {fault}; fi")
    assert cluster.executor(label={"test": tmp_path.name}).submit(abs, -1).result() == 1
    assert len(cluster.run("job", "list", "-l", f"test={tmp_path.name}", "-o", "name").split()) == 1
    assert (tmp_path / "wrapper.once").exists()


@pytest.mark.parametrize(
    ("verb", "fault"),
    [
        ("watch", "echo the cause >&2; exit 4"),
        ("watch", """echo '{"type": "disconnected", "message": "the cause"}'; exec sleep 3600"""),
        ("download", "echo the cause >&2; exit 4"),
        ("download", "echo the cause >&2; exit 3"),
    ],
    ids=["watch denied", "watch unreachable", "download denied", "download unreachable"],
)
def test_a_lasting_fault_ends_the_future(cluster, verb, fault):
    cluster.intercept(verb, fault)
    with pytest.raises(ClusterError, match=f"the cause\n.*namespace='{cluster.namespace}'..attach"):
        cluster.executor(reconnect_timeout=0.2).submit(int).result()


def test_revoked_credentials_end_the_future(cluster, caplog, monkeypatch):
    monkeypatch.setattr(_tracker, "WAIT_LOG_SECONDS", 0.1)
    cluster.run("user", "add", "tenant", "--role=edit", "--out=tenant.kubeconfig")
    future = cluster.executor(kubeconfig="tenant.kubeconfig", volume=[], cpu=5000).submit(int)
    cluster.until(lambda: future.job in caplog.text)
    subprocess.run([cluster.executable, "user", "revoke", "tenant"], check=True)
    with pytest.raises(ClusterError, match="attach"):
        future.result()


@pytest.mark.parametrize("chunksize", [1, 3])
def test_a_call_gets_more_memory_however_often_it_is_killed_on_the_way(cluster, chunksize):
    pool = cluster.executor(memory="64Mi", max_memory="512Mi")
    sizes = [1, 300 << 20, 2]
    assert list(pool.map(lambda size: len(b"x" * size), sizes, chunksize=chunksize)) == sizes


def test_a_silent_call_fails_as_stalled(cluster):
    error = cluster.executor(stall_timeout=3).submit(time.sleep, 600).exception()
    assert error.reason == "Stalled" and "printed nothing for 3s" in str(error)
