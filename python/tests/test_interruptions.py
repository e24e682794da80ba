"""What a stop signal, a hanging exit and `checkpoint_dir` do to a call, and what the node agent sees as progress."""

import atexit
import ctypes
import multiprocessing
import os
import signal
import subprocess
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
import raftsman
from raftsman import _payload, checkpoint_dir
from raftsman._task import journal
from test_worker import Task


@pytest.fixture
def task(tmp_path):
    return Task(tmp_path)


@pytest.fixture
def stop():
    """A function for tasks. Its first call has the supervisor signalled, waits for that signal, and returns True."""

    def stop(number=signal.SIGTERM):
        if os.path.exists("stopped"):
            return False
        Path("stopped").touch()
        signal.pthread_sigmask(signal.SIG_BLOCK, [number])
        os.kill(os.getppid(), number)
        return signal.sigtimedwait([number], 20) is not None

    return stop


@pytest.fixture
def timeouts(monkeypatch):
    """Shortens the supervisor's waits."""

    def timeouts(**seconds):
        values = {"GRACE_SECONDS": 0.2, "STEP_SECONDS": 2, "POLL_SECONDS": 0.02, **seconds}
        setup = f"vars(worker.shutdown).update({values})\nworker.main"
        monkeypatch.setattr(_payload, "SCRIPT", _payload.SCRIPT.replace("worker.main", setup))

    return timeouts


def progress(task):
    directory = task.directory / journal.DIRECTORY / "progress"
    assert directory.is_dir()
    return {str(path.relative_to(directory)): path.read_text() for path in directory.rglob("*") if path.is_file()}


@pytest.mark.parametrize("name", ["TERM", "USR1", "ALRM", "XCPU", "URG"])
def test_a_call_that_returns_after_a_stop_signal_runs_again(task, stop, name):
    number = signal.Signals[f"SIG{name}"]
    assert task.map(lambda key: "short" if key == "b" and stop(number) else key, "abc") == ["a", "started"]
    assert task.ran.returncode == 128 + number
    assert "call 1 returned after it was told to stop" in task.ran.stderr
    assert task.attempt() == ["a", "b", "c"]


def test_a_call_that_raises_after_a_stop_signal_only_logs_it(task, stop):
    assert task.map(lambda _: 1 / (not stop()), "a") == ["started"]
    assert "ZeroDivisionError" in task.ran.stderr
    assert task.attempt() == [1]


def test_a_signal_while_a_result_is_pickled_does_not_lose_it(task):
    class Slow:
        def __reduce__(self):
            os.kill(os.getppid(), signal.SIGTERM)
            while os.path.exists(".raftsman-results/progress/pass"):
                time.sleep(0.01)
            time.sleep(0.1)
            return str, ("whole",)

    assert task.map(lambda _: Slow(), "ab") == ["whole"]
    assert task.ran.returncode == 143


@pytest.mark.parametrize("left", ["thread", "thread pool", "process", "exit handler"])
def test_a_returned_call_is_delivered_whatever_it_leaves(task, timeouts, left):
    def call(_):
        file = open("buffered", "w")
        file.write("call")
        atexit.register(file.write, " handler")
        if left == "thread":
            threading.Thread(target=lambda held: time.sleep(3600), args=[file], name="prefetcher").start()
        elif left == "thread pool":
            ThreadPoolExecutor(thread_name_prefix="prefetcher").submit(lambda held: time.sleep(3600), file)
        elif left == "process":
            multiprocessing.get_context("fork").Process(target=lambda: multiprocessing.parent_process().join()).start()
        else:
            atexit.register(time.sleep, 3600)
        return 7

    timeouts()
    assert task.map(call, "a") == [7]
    assert task.ran.returncode == 0
    assert "has not exited" in task.ran.stderr
    assert ("threads left running: prefetcher" in task.ran.stderr) == left.startswith("thread")
    assert (task.directory / "buffered").read_text() == "call handler"


def test_an_exit_that_cannot_be_interrupted_is_killed(task, timeouts):
    def call(key):
        atexit.register(ctypes.PyDLL(None).sleep, 3600)
        atexit.register(signal.pthread_sigmask, signal.SIG_BLOCK, signal.valid_signals())
        return key

    timeouts(STEP_SECONDS=0.02)
    assert task.map(call, "ab") == ["a", "b"]
    assert task.ran.returncode == 0
    assert "killing the process" in task.ran.stderr


@pytest.mark.parametrize(("rows", "limit"), [(150, 600), (10**9, 0.3)])
def test_changing_collected_files_extend_the_wait_up_to_a_limit(task, timeouts, rows, limit):
    def write():
        for _ in range(rows):
            with open("rows", "a") as file:
                file.write("x")
            time.sleep(0.02)

    timeouts(GRACE_SECONDS=2, LIMIT_SECONDS=limit)
    task.env[journal.COLLECTS] = '["rows"]'
    assert task.map(lambda _: threading.Thread(target=write).start(), "a") == [None]
    assert task.ran.returncode == 0
    is_complete = (task.directory / "rows").stat().st_size == rows
    assert is_complete == (rows == 150)
    assert ("may be incomplete" in task.ran.stderr) != is_complete


@pytest.mark.parametrize("keys", ["a", "ab"])
def test_starting_a_call_is_no_progress(task, stop, keys):
    assert task.map(lambda _: checkpoint_dir() and stop(), keys) == ["started"]
    assert progress(task) == {}


@pytest.mark.parametrize("end", [int, lambda: 1 / 0, lambda: os._exit(0)], ids=["return", "raise", "crash"])
def test_ending_a_call_is_progress_in_each_attempt(task, end):
    # With collected files, a call that has returned runs again too.
    task.env[journal.COLLECTS] = '["out"]'
    task.map(lambda call: call(), [end])
    first = progress(task)
    task.attempt()
    assert first and progress(task) != first


def test_each_kill_of_a_task_with_several_calls_is_progress(task):
    task.map(lambda _: os.killpg(0, signal.SIGKILL), "ab")
    seen = [{}, progress(task)]
    for _ in range(3):
        task.attempt()
        assert progress(task) not in seen
        seen.append(progress(task))


def test_a_single_call_keeps_its_directory(task, stop):
    def call(_):
        with open(raftsman.checkpoint_dir() / "state", "a") as file:
            file.write("x")
        return stop()

    assert task.map(call, "a") == ["started"]
    assert progress(task) == {"single/state": "x"}
    assert task.attempt() == [False]
    assert progress(task)["single/state"] == "xx"


def test_each_of_several_calls_has_a_directory_until_it_returns(task):
    def call(key):
        state = checkpoint_dir() / "state"
        with open(state, "a") as file:
            file.write(key)
        if state.read_text() == "b":
            raise ValueError
        return state.read_text()

    task.map(call, "abc")
    assert progress(task).keys() == {"ended", "1/state"}
    # As if the attempt had been killed before it removed this.
    (task.directory / journal.DIRECTORY / "progress/0").mkdir()
    assert task.attempt() == ["a", "bb", "c"]
    assert os.listdir(task.directory / journal.DIRECTORY / "progress") == ["ended"]
    assert "warning" not in task.ran.stderr


@pytest.mark.parametrize("method", ["thread", "fork", "spawn", "forkserver"])
def test_threads_and_processes_get_the_directory_of_the_running_call(task, method):
    pools = []

    def call(_):
        if method == "thread":
            return ThreadPoolExecutor().submit(checkpoint_dir).result().name
        if not pools:
            pools.append(multiprocessing.get_context(method).Pool(1))
        return pools[0].apply_async(checkpoint_dir).get(120).name

    assert task.map(call, "ab") == ["0", "1"]


def test_outside_a_task_the_directory_lasts_as_long_as_the_process():
    script = "from raftsman import checkpoint_dir as get; (get() / 'state').touch(exist_ok=False); print(*get().iterdir())"
    output = subprocess.check_output([sys.executable, "-c", script], cwd=Path(raftsman.__file__).parents[1], text=True)
    state = Path(output.strip())
    assert state.name == "state"
    assert not state.parent.exists()
