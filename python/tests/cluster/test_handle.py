"""Python can name, read, stop and resume its Job."""

import os
import subprocess
import sys
import time

import pytest
from raftsman import ClusterError, Futures, _tracker


def test_the_handle_has_the_name_output_and_arguments(cluster, pool, tmp_path):
    def call(word, seconds):
        print("said", word)
        time.sleep(seconds)

    futures = pool.submit_many(call, ["hi", {"set"}], [0, 3600], name="handle")
    assert isinstance(futures, Futures) and futures.name == "handle" and futures[0].result() is None
    cluster.until(lambda: "said {'set'}" in futures.logs())
    assert "said hi" in futures.logs(0) and "set" not in futures.logs(0)
    futures.cancel()
    assert futures[1].cancelled()
    cluster.until(lambda: "handle" not in cluster.run("job", "list"))
    assert pool.attach("handle").arguments() == futures.arguments() == [("hi", 0), ({"set"}, 3600)]


@pytest.mark.parametrize("mode", [{}, {"max_workers": 2}], ids=["Jobs", "workers"])
def test_output(cluster, capsys, mode):
    with cluster.executor(output=True, **mode) as pool:
        list(pool.map(print, ["first line", "second line"]))
    captured = capsys.readouterr()
    assert captured.out.count("first line") == captured.out.count("second line") == 1 and "incomplete" not in captured.err


def test_the_first_exception_is_shown_while_the_with_block_waits(cluster):
    script = f"""if True:
        import raftsman, time
        def train(index):
            time.sleep(3600) if index else int("bad value")
        with raftsman.Executor(**{cluster.options}) as pool:
            list(pool.map(train, range(2), name="shown"))
    """
    with subprocess.Popen([sys.executable, "-c", script], stderr=subprocess.PIPE, text=True) as client:
        line = next(line for line in client.stderr if "bad value" in line)
        assert "call 0 of Job shown" in line and client.poll() is None
        next(line for line in client.stderr if "once the Jobs have ended" in line)
        cluster.run("job", "cancel", "shown")
        assert client.stderr.read().rstrip().endswith("'bad value'") and client.wait() == 1


def test_a_long_job_is_named_and_so_is_an_interrupted_one(cluster, pool, capsys, monkeypatch):
    def interrupt(*_):
        raise KeyboardInterrupt

    monkeypatch.setattr(_tracker, "WAIT_LOG_SECONDS", 0.1)
    future = pool.submit(time.sleep, 3600)
    cluster.until(lambda: f"attach('{future.job}')" in sys.stderr.getvalue())
    monkeypatch.setattr("concurrent.futures.Future.exception", interrupt)
    pytest.raises(KeyboardInterrupt, future.result)
    assert f"job cancel --kubeconfig={os.environ['KUBECONFIG']}" in capsys.readouterr().err


def test_running_the_cell_again_is_the_repair(cluster, count, tmp_path, capsys):
    def cell(divisor, arguments=(1, 2, 3), **options):
        def call(value):
            count(value)
            return len(b"x" * (100 << 20)) and value if value == 3 else value / (value - divisor)

        pool = cluster.executor(**{"upload": "data", "memory": "64Mi", **options})
        futures = pool.submit_many(call, arguments, name="repair", resume=True)
        return [type(future.exception()).__name__ if future.exception() else future.result() for future in futures]

    (tmp_path / "data").write_text("old")
    assert cell(1, task_timeout=600) == ["ZeroDivisionError", 2, "TaskFailed"]
    with pytest.raises(ValueError, match="other arguments.*attach"):
        cell(0, (1, 2, 3.0))
    assert cell(0) == [1, 2, "TaskFailed"]
    notices = capsys.readouterr().err
    assert "the function changed, and the results of the old code stay" in notices and "keeps its --task-timeout" in notices
    (tmp_path / "data").write_text("new")
    assert cell(0, memory="256Mi", workdir="/tmp") == [1, 2, 3]
    assert "keeps its --task-timeout, --workdir" in capsys.readouterr().err
    assert cell(0) == [1, 2, 3] and "results; some may be from before the function changed" in capsys.readouterr().err
    assert cell(0, env={**cluster.options["env"], "RATE": "2"}) == [1, 2, 3] and "but --env RATE changed" in capsys.readouterr().err
    assert cell(5) == [1, 2, 3] and "is complete, so these are its stored results, but the function" in capsys.readouterr().err
    assert [len((tmp_path / f"count-{value}").read_text()) for value in (1, 2, 3)] == [2, 1, 3]


def test_a_running_job_is_followed_and_a_cancelled_one_continues(cluster, pool, count, tmp_path, monkeypatch, capsys):
    def cell():
        return cluster.executor(upload="pause.py").submit_many(call, "abc", chunksize=3, name="continued", resume=True)

    def call(key):
        times = count(key)
        time.sleep(__import__("pause").SECONDS if key == "b" else 0)
        return times

    (tmp_path / "pause.py").write_text("SECONDS = 3600")
    monkeypatch.syspath_prepend(tmp_path)
    __import__("pause")
    cell()
    cluster.until((tmp_path / "count-b").exists)
    with pytest.raises(ClusterError, match="(?s)already exists.*resume=True"):
        pool.submit_many(call, "abc", name="continued")
    (tmp_path / "pause.py").write_text("SECONDS = 0")
    followed = cell()
    assert followed.name == "continued" and "the module pause changed" in capsys.readouterr().err
    followed.cancel()
    assert [future.result() for future in cell()] == [1, 2, 1]


def test_an_edited_module_is_reported(cluster, tmp_path, monkeypatch, capsys):
    (tmp_path / "edited.py").write_text("def value(): return 1")
    monkeypatch.syspath_prepend(tmp_path)
    value = __import__("edited").value
    pool = cluster.executor(upload="edited.py")
    (tmp_path / "edited.py").write_text("def value(): return 2")
    os.utime(tmp_path / "edited.py", (time.time(), time.time()))
    assert pool.submit(value).result() == 2 and "edited.py has changed" in capsys.readouterr().err


def test_only_delivered_results_of_unnamed_jobs_are_released(cluster, tmp_path):
    cluster.intercept("download", 'echo "$@" >>downloads')
    pool = cluster.executor()
    unnamed = pool.submit(abs, -1)
    collecting = cluster.executor(collect="out/").submit(abs, -1)
    assert [*pool.map(abs, [-1], name="kept"), unnamed.result(), collecting.result()] == [1, 1, 1]
    released = [line for line in (tmp_path / "downloads").read_text().splitlines() if "--release" in line]
    assert released and all(unnamed.job in line for line in released)
