"""Warm workers: `Executor(max_workers=N)`."""

import ctypes
import json
import os
import signal
import subprocess
import sys
import threading
import time
from concurrent.futures import CancelledError, TimeoutError, wait
from pathlib import Path

import joblib
import pytest
import raftsman
from raftsman import ClusterError, TaskFailed, _pool


@pytest.fixture
def gate(tmp_path):
    """A function for tasks, which says that it has started and waits for the file `go`."""
    directory = str(tmp_path)

    def gate(key):
        Path(directory, f"at-{key}").touch()
        while not os.path.exists(f"{directory}/go"):
            time.sleep(0.02)
        return key

    return gate


def state(cluster, name):
    items = json.loads(cluster.run("job", "list", "-o", "json"))["items"]
    conditions = [job["status"].get("conditions", []) for job in items if job["metadata"]["name"] == name]
    return ([it["type"] for it in conditions[0]] or ["Running"])[-1] if conditions else "Gone"


def test_workers_share_the_calls_and_complete_with_the_executor(cluster, count, gate, tmp_path):
    with cluster.executor(max_workers=2, initializer=count, initargs=["initializer"]) as pool:
        held = [pool.submit(gate, key) for key in "ab"]
        cancelled, queued = pool.submit(count, "cancelled"), pool.submit(count, "queued")
        cluster.until(lambda: len(list(tmp_path.glob("at-*"))) == 2)
        assert held[0].running() and not held[0].cancel() and not queued.running()
        assert cancelled.cancel() and wait([cancelled]).done
        (tmp_path / "go").touch()
        assert [future.result() for future in pool.submit_many(abs, range(-500, 0))] == list(range(500, 0, -1))
        assert list(pool.map(pow, range(1000), range(2, 1002), [7] * 1000, chunksize=300)) == [pow(it, it + 2, 7) for it in range(1000)]
        large = os.urandom(5 << 20)
        assert list(pool.map(bytes, [large] * 3)) == [large] * 3
    assert {future.index for future in held} == {0, 1} and queued.result() == 1
    assert (tmp_path / "count-initializer").read_text() == "xx" and not (tmp_path / "count-cancelled").exists()
    assert state(cluster, held[0].job) == "Complete"
    with pytest.raises(ValueError, match="warm workers"):
        cluster.executor().attach(held[0].job)


def test_a_long_call_holds_up_no_short_one(cluster, gate, tmp_path):
    def call(key):
        return gate(key) if key == 200 else key

    futures = cluster.executor(max_workers=2).submit_many(call, range(400))
    assert [future.result() for future in futures[201:]] == list(range(201, 400))
    (tmp_path / "go").touch()
    assert futures[200].result() == 200


def test_calls_that_a_worker_hands_back_can_be_cancelled(cluster, gate, tmp_path):
    def call(key):
        return gate(key) if key >= 300 else key

    pool = cluster.executor(max_workers=1)
    futures = pool.submit_many(call, range(600))
    futures[299].result()
    pool.shutdown(wait=False, cancel_futures=True)
    assert not wait(futures[301:]).not_done and all(future.cancelled() for future in futures[301:])
    (tmp_path / "go").touch()


def test_an_interrupted_submission_leaves_no_call_behind(cluster, gate, monkeypatch):
    def post(self, item, original=_pool.Pool.post, turns=iter([0, 0, 1])):
        if isinstance(item, _pool.Call) and next(turns, 0):
            raise KeyboardInterrupt
        original(self, item)

    monkeypatch.setattr(_pool.Pool, "post", post)
    with cluster.executor(max_workers=1) as pool:
        pytest.raises(KeyboardInterrupt, pool.map, gate, "abcd")
        assert pool.submit(abs, -1).result() == 1
    pytest.raises(RuntimeError, pool.submit, int)


def test_a_stopped_call_takes_its_subprocesses_along(cluster, tmp_path):
    def others():
        return [path.read_text() for path in Path("/proc").glob("[0-9]*/comm")]

    pool = cluster.executor(max_workers=1)
    futures = pool.submit_many(os.system, [f"sleep 3600 & touch {tmp_path}/started; wait"])
    cluster.until((tmp_path / "started").exists)
    futures.cancel()
    cluster.until(lambda: {"sh\n", "sleep\n"}.isdisjoint(pool.submit(others).result()))


def test_workers_that_fail_one_after_the_other_are_not_replaced(cluster, monkeypatch, tmp_path):
    def fail():
        time.sleep(3 * int(os.environ["JOB_COMPLETION_INDEX"]))
        os._exit(7)

    monkeypatch.setattr(_pool, "PAUSE_FIRST_SECONDS", 0.01)
    pool = cluster.executor(max_workers=2, initializer=fail, label={"test": tmp_path.name})
    with pytest.raises(TaskFailed, match="(?s)could not start.*initializer's process exited with code 7"):
        pool.submit(int).result()
    assert len(cluster.run("job", "list", "-l", f"test={tmp_path.name}", "-o", "name").split()) == 1


def test_each_call_has_its_own_cause_and_the_worker_goes_on(cluster, count):
    def hungry():
        count("hungry")
        return len(b"x" * 10**9)

    pool = cluster.executor(max_workers=1, memory="128Mi")
    calls = [lambda: {}["key"], lambda: ctypes.string_at(0), threading.Lock, hungry]
    futures = pool.submit_many(lambda call: call(), [*calls, raftsman.checkpoint_dir, int])
    raised, crash, unpicklable, memory, checkpoint, fine = (future.exception() for future in futures)
    assert isinstance(raised, KeyError) and '{}["key"]' in str(raised.__cause__)
    assert "SIGSEGV" in str(crash) and isinstance(unpicklable, raftsman.RemoteError)
    assert memory.reason == "OOMKilled" and "memory=" in str(memory) and count("hungry") == 3
    assert "name=" in str(checkpoint) and fine is None


def test_task_timeout_limits_each_call(cluster):
    futures = cluster.executor(max_workers=1, task_timeout="500ms").submit_many(time.sleep, [3600, 3600])
    assert [future.exception().reason for future in futures] == ["RunDeadlineExceeded"] * 2
    assert futures[0].job == futures[1].job


def test_retries_and_more_memory(cluster, count):
    pool = cluster.executor(max_workers=1, retries=1, memory="64Mi", max_memory="512Mi")
    assert list(pool.map(lambda key: 1 / (count(key) - key % 2), range(4), chunksize=4)) == [1, 1, 1, 1]
    assert pool.submit(lambda: len(b"x" * (300 << 20))).result() == 300 << 20


def test_a_stopped_call_has_no_result_and_uses_no_retry(cluster, count, tmp_path):
    def train():
        stop = threading.Event()
        signal.signal(signal.SIGTERM, lambda *_: stop.set())
        return "cut short" if count("train") == 1 and stop.wait() else "whole"

    future = cluster.executor(max_workers=1).submit(train)
    cluster.until((tmp_path / "count-train").exists)
    cluster.run("job", "suspend", future.job)
    cluster.until(lambda: "Suspended" in cluster.run("job", "list", future.job))
    cluster.run("job", "resume", future.job)
    assert future.result() == "whole"


def test_idle_workers_end_and_return(cluster, tmp_path, capsys):
    (tmp_path / "data").write_text("old")
    pool = cluster.executor(max_workers=1, idle_timeout=1, upload="data")
    first = pool.submit(abs, -1)
    assert first.result() == 1
    cluster.until(lambda: state(cluster, first.job) == "Complete")
    (tmp_path / "data").write_text("new")
    second = pool.submit(lambda: Path("data").read_text())
    assert second.result() == "new" and second.job != first.job
    cluster.until(lambda: "the uploaded files have changed" in sys.stderr.getvalue())


def test_an_idle_worker_ends_by_itself_while_another_works(cluster, gate, tmp_path):
    pool = cluster.executor(max_workers=2, idle_timeout=2, label={"test": "idle"})
    held = pool.submit(gate, "a")
    cluster.until(held.running)
    cluster.until(lambda: "1/2" in cluster.run("job", "list", "-l", "test=idle"))
    assert pool.submit(abs, -1).result() == 1 and not held.done()
    (tmp_path / "go").touch()
    assert held.result() == "a"


def test_running_calls_can_be_stopped(cluster, gate, tmp_path):
    pool = cluster.executor(max_workers=1)
    futures = pool.submit_many(gate, "ab")
    cluster.until((tmp_path / "at-a").exists)
    futures.cancel()
    for future in futures:
        pytest.raises(CancelledError, future.result)
    with pytest.raises(TimeoutError):
        list(pool.map(gate, "cd", timeout=0.2))
    assert pool.submit(abs, -1).result() == 1 and not (tmp_path / "at-b").exists()
    assert futures.arguments() == [("a",), ("b",)] and futures.name == futures[0].job

    held = pool.submit_many(gate, "ef")
    cluster.until((tmp_path / "at-e").exists)
    cluster.run("job", "cancel", held.name)
    assert [future.exception().reason for future in held] == ["Cancelled"] * 2
    assert pool.submit(abs, -1).result() == 1


@pytest.mark.parametrize("end", ["os.kill(os.getpid(), signal.SIGKILL)", "raise KeyboardInterrupt"])
def test_the_workers_end_with_their_client(cluster, end):
    script = f"""if True:
        import os, raftsman, signal, time
        pool = raftsman.Executor(1, **{cluster.options})
        future = pool.submit(time.sleep, 3600)
        while not future.running():
            time.sleep(0.05)
        print(future.job, flush=True)
        {end}
    """
    job = subprocess.run([sys.executable, "-c", script], capture_output=True, text=True).stdout.strip()
    assert job.startswith("workers-")
    cluster.until(lambda: state(cluster, job) != "Running")


def test_an_ordinary_exit_waits_for_the_calls(cluster):
    script = f"""if True:
        import raftsman
        raftsman.Executor(1, **{cluster.options}).submit(abs, -7).add_done_callback(lambda it: print(it.result()))
    """
    assert subprocess.check_output([sys.executable, "-c", script], text=True) == "7\n"


def test_workers_that_cannot_start_fail_the_calls_with_the_cause(cluster):
    with pytest.raises(ValueError, match="--memory"):
        cluster.executor(max_workers=1, memory="much").submit(int).result()
    with pytest.raises(ZeroDivisionError):
        cluster.executor(max_workers=1, initializer=lambda: 1 / 0).submit(int).result()
    with pytest.raises(ValueError, match="collect="):
        cluster.executor(max_workers=1, collect="out").submit(int)
    assert cluster.executor(max_workers=1, timeout=1).submit(time.sleep, 3600).exception().reason == "DeadlineExceeded"
    cluster.intercept("relay", "echo the cause >&2; exit 4")
    with pytest.raises(ClusterError, match="the cause"):
        cluster.executor(max_workers=1).submit(int).result()


def test_submit_does_not_wait_for_the_cluster(cluster, tmp_path):
    cluster.intercept("run", f"until [ -e {tmp_path}/go ]; do sleep 0.05; done")
    future = cluster.executor(max_workers=1).submit(abs, -1)
    (tmp_path / "go").touch()
    assert future.result() == 1


def test_a_named_map_is_an_ordinary_job(cluster):
    assert list(cluster.executor(max_workers=1).map(abs, [-1, -2], name="durable")) == [1, 2]
    assert [future.result() for future in cluster.executor().attach("durable")] == [1, 2]


def test_joblib(cluster, gate, tmp_path):
    def fail_while_the_other_runs(key):
        while key == "bad" and not (tmp_path / "at-held").exists():
            time.sleep(0.02)
        return {}[key] if key == "bad" else gate(key)

    pool = cluster.executor(max_workers=2, env={"PATH": str(Path(sys.executable).parent)})
    with joblib.parallel_config(backend=pool.joblib_backend()):
        with pytest.raises(KeyError, match="bad"):
            joblib.Parallel()(joblib.delayed(fail_while_the_other_runs)(key) for key in ("held", "bad"))
        with pytest.raises(Exception, match="cannot pickle"):
            joblib.Parallel(batch_size=1)(joblib.delayed(str)(it) for it in [*range(20), threading.Lock()])
        closed = joblib.Parallel(return_as="generator")(joblib.delayed(gate)(key) for key in "c")
        kept = joblib.Parallel(return_as="generator")(joblib.delayed(lambda it: (it, os.getcwd()))(it) for it in range(200))
        with pytest.warns(UserWarning, match="cancelled"):
            closed.close()
        results = list(kept)
    assert results == [(number, "/work") for number in range(200)]
    # This would wait for the held call, had the error not stopped it.
    pool.shutdown()
