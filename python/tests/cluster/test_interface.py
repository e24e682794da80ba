import asyncio
import os
import shlex
import signal
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor, TimeoutError, as_completed, wait
from pathlib import Path

import dask
import pytest
from raftsman import ClusterError, TaskFailed


def test_map_and_submit(cluster, pool):
    assert list(pool.map(lambda a, b: a * b, range(1000), range(1000), chunksize=400)) == [it * it for it in range(1000)]
    future = pool.submit(dict, fn=1, name=2)
    assert future.result() == {"fn": 1, "name": 2}
    assert "raftsman.io/generated-name" in cluster.run("job", "list", future.job, "-o", "json")


def test_results_arrive_while_the_job_runs_and_shutdown_cancels_the_rest(cluster, pool):
    slow, quick = pool.submit_many(time.sleep, [3600, 0])
    assert next(as_completed([slow, quick])) is quick and not slow.cancel()
    pool.shutdown(cancel_futures=True)
    assert slow.cancelled() and not wait([slow, quick]).not_done and not quick.cancelled()
    cluster.until(lambda: slow.job not in cluster.run("job", "list"))


def test_cancel_and_the_timeout_of_map_stop_the_job(cluster, pool):
    with pool:
        future = pool.submit(time.sleep, 3600)
        cluster.until(future.running)
        assert future.cancel() and wait([future]).done
        with pytest.raises(TimeoutError):
            list(pool.map(time.sleep, [3600, 3600], timeout=0.1))
    cluster.until(lambda: "sleep" not in cluster.run("job", "list"))


def test_callbacks_can_raise_submit_and_wait(cluster, pool, tmp_path):
    def leave(code):
        while not (tmp_path / "go").exists():
            time.sleep(0.05)
        sys.exit(code)

    first, second = pool.submit_many(leave, [1, -2], chunksize=2)
    seen = []
    first.add_done_callback(lambda future: future.result())
    second.add_done_callback(lambda future: seen.append(pool.submit(abs, future.exception().code).result()))
    (tmp_path / "go").touch()
    cluster.until(lambda: seen == [2])


def test_threads_share_an_executor(pool):
    with pool, ThreadPoolExecutor(4) as threads:
        futures = list(threads.map(lambda value: pool.submit(abs, -value), range(8)))
    assert [future.result(0) for future in futures] == list(range(8))


def test_asyncio(pool):
    async def main():
        return await asyncio.gather(*(asyncio.get_running_loop().run_in_executor(pool, pow, 2, it) for it in (2, 3)))

    assert asyncio.run(main()) == [4, 8]


def test_dask(cluster):
    pool = cluster.executor(env={"PATH": str(Path(sys.executable).parent)})
    assert dask.delayed(sum)([dask.delayed(abs)(-1), 2]).compute(scheduler=pool) == 3


def test_a_src_layout_after_chdir(cluster, tmp_path, monkeypatch, capsys):
    (tmp_path / ".gitignore").write_text("data")
    (tmp_path / "data").touch()
    (tmp_path / "src/model").mkdir(parents=True)
    (tmp_path / "src/model/__init__.py").write_text("def where(): return __file__")
    monkeypatch.syspath_prepend(tmp_path / "src")
    pool = cluster.executor(upload=".", exclude=["*.zip", ".*"])
    monkeypatch.chdir("src/model")
    assert pool.submit(__import__("model").where).result() == "/work/src/model/__init__.py"
    assert "skipped data (.gitignore)" in capsys.readouterr().err


def test_requirements(cluster):
    env = {"UV_PYTHON": str(Path(sys.executable).resolve())}
    Path("needs.txt").write_text("alpha==1.0")
    pool = cluster.executor(image=None, requirements="needs.txt", env=env, flags=shlex.split(os.environ["TEST_UV_FLAGS"]))
    assert pool.submit(lambda: __import__("alpha").__version__).result() == "1.0"
    Path("needs.txt").write_text("alpha==9")
    with pytest.raises(TaskFailed, match="alpha==9"):
        pool.submit(int).result()


def test_ctrl_c_leaves_the_job_for_attach(cluster, pool, tmp_path):
    script = f"""if True:
        import os, raftsman, signal, time
        signal.signal(signal.SIGINT, signal.default_int_handler)
        def late(value):
            while not os.path.exists("{tmp_path}/go"):
                time.sleep(0.05)
            return value
        with raftsman.Executor(**{cluster.options}) as pool:
            pool.submit_many(late, "abc", chunksize=2, name="left")
            os.killpg(0, signal.SIGINT)
            time.sleep(3600)
    """
    ran = subprocess.run([sys.executable, "-c", script], capture_output=True, text=True, start_new_session=True)
    assert ran.returncode == -signal.SIGINT and ran.stderr.count("attach('left')") == 1
    futures = pool.attach("left")
    (tmp_path / "go").touch()
    assert [future.result() for future in futures] == list("abc")
    with pytest.raises(ClusterError, match="already exists"):
        pool.submit_many(str, "x", name="left")
    cluster.run("job", "cancel", "left")
    assert [future.result() for future in pool.attach("left")] == list("abc")
    with pytest.raises(ClusterError, match="job history"):
        pool.attach("unknown")
