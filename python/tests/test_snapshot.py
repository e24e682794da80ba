"""A retry keeps a result only if its collected files are certain to be right."""

import atexit
import os
import shutil
import signal
import subprocess
import threading
from pathlib import Path

import pytest
from raftsman import checkpoint_dir
from raftsman._task import journal
from test_worker import Task


class Collecting(Task):
    """Like a Pod, each attempt starts without the files of the one before, and is continued after exit code 137."""

    def start(self):
        self.log = getattr(self, "log", "")
        shutil.rmtree(self.directory / "out", ignore_errors=True)
        (self.directory / "out").mkdir()
        super().start()
        self.log += self.ran.stderr
        if self.ran.returncode == 137:
            self.start()

    def run(self, write, failure="raise", partial=lambda name: None, between=lambda: None):
        """Call b fails once, after `partial`. Returns how often call a ran, and the collected files."""

        def call(name):
            with open("calls", "a") as file:
                file.write(name)
            if name != "b" or Path("calls").read_text().count("b") > 1:
                return write(name) and None
            partial(name)
            if failure == "stop":
                os.kill(os.getppid(), signal.SIGTERM)
                signal.pause()
            elif failure == "kill":
                os.killpg(0, signal.SIGKILL)
            elif failure == "crash":
                os._exit(247)
            raise ValueError

        self.map(call, "abc")
        assert self.ran.returncode not in (0, 247)
        between()
        assert self.attempt() == [None] * 3 and self.ran.returncode == 0
        assert sorted(os.listdir(self.directory / journal.DIRECTORY)) == ["current", "journal", "progress"]
        runs = (self.directory / "calls").read_text().count("a")
        assert runs == 1 or "repeat" in self.log
        return runs, {it.name: "".join(sorted(it.read_text())) for it in self.directory.glob("out/*")}


@pytest.fixture
def task(tmp_path):
    task = Collecting(tmp_path)
    task.env[journal.COLLECTS] = '["out/"]'
    return task


@pytest.fixture(params=["raise", "crash", "stop", "kill"])
def failure(request):
    return request.param


@pytest.fixture
def write():
    def write(name, path=None, mode="a"):
        with open(f"out/{path or name}", mode) as file:
            file.write(name)

    return write


OWN = {name: name for name in "abc"}


def test_closed_files_of_its_own_spare_a_call(task, write, failure):
    assert task.run(write, failure) == (1, OWN) and "repeat" not in task.log


def test_the_file_of_a_failed_call_is_not_restored(task, write, failure):
    assert task.run(write, failure, write) == (1 if failure in ("stop", "kill") else 2, OWN)


def test_a_shared_file_gets_each_row_once(task, write, failure):
    assert task.run(append := lambda name: write(name, "rows"), failure, append) == (2, {"rows": "abc"})


def test_a_file_that_each_process_truncates_gets_all_rows(task, write, failure):
    modes = iter("waa")
    assert task.run(lambda name: write(name, "rows", next(modes)), failure) == (2, {"rows": "abc"})


def test_buffered_data_is_not_lost(task, failure):
    def call(name):
        atexit.register((file := open(f"out/{name}", "w")).close)
        file.write(name)

    assert task.run(call, failure) == (2, OWN)


def test_rows_that_an_exit_handler_writes_are_not_lost(task, write, failure):
    assert task.run(lambda name: write(name) or atexit.register(write, name, "rows"), failure) == (2, OWN | {"rows": "abc"})


@pytest.mark.parametrize("cause", ["thread", "process", "regular file", "no file", "lower chunksize"])
def test_any_doubt_repeats_the_calls(task, write, cause):
    def call(name):
        if cause == "no file":
            return
        write(name)
        if cause == "thread":
            threading.Thread(target=threading.Event().wait, daemon=True).start()
        elif cause == "process":
            atexit.register(subprocess.Popen(["cat"], stdin=subprocess.PIPE).communicate)
        elif cause == "regular file":
            os.symlink(name, f"out/{name}-link")
        else:
            __import__("_raftsman_task.snapshot").snapshot.ENTRIES = float("-inf")

    assert task.run(call)[0] == 2 and cause in task.log


@pytest.mark.parametrize("path", ["journal", "files/out/a"])
def test_a_checkpoint_whose_parts_disagree_is_not_used(task, write, path):
    path = task.directory / journal.DIRECTORY / path
    assert task.run(write, between=lambda: os.truncate(path, path.stat().st_size - 1)) == (2, OWN)


@pytest.mark.parametrize("names", ["a", "ab"])
def test_a_task_that_failed_after_its_calls_repeats_them(task, write, names):
    def call(name):
        write(name)
        atexit.register(os.killpg, 0, signal.SIGKILL)
        return os.urandom(8)

    assert not set(task.map(call, names)) & set(task.attempt())


def in_two_steps(path):
    """Call b writes 1 and saves before it fails, and writes 2 afterwards. The others write their name."""

    def append(name, text):
        with open(f"out/{path or name}", "a") as file:
            file.write(text)

    def first(name):
        if not (state := checkpoint_dir() / "state").exists():
            append(name, "1")
            state.touch()

    def call(name):
        if name == "b":
            first(name)
        append(name, "2" if name == "b" else name)

    return {"write": call, "partial": first}


def test_a_call_resumes_only_with_its_files(task, failure):
    _, files = task.run(failure=failure, **in_two_steps(None))
    assert files == OWN | {"b": "12"}
    assert ("repeating call 1" in task.log) == (failure == "kill")


def test_a_call_that_has_written_to_a_shared_file_starts_over(task, failure):
    assert task.run(failure=failure, **in_two_steps("rows")) == (2, {"rows": "12ac"})
    assert "repeating call 1" in task.log


def test_a_call_whose_kept_file_has_changed_starts_over(task):
    kept = task.directory / journal.DIRECTORY / "unfinished/1/files/out/b"
    assert task.run(failure="stop", between=lambda: kept.write_text("x"), **in_two_steps(None)) == (1, OWN | {"b": "12"})
    assert "repeating call 1" in task.log


def test_a_single_call_needs_no_snapshot(task):
    assert task.map(lambda _: sorted(os.listdir(".raftsman-results")), "a") == [["journal", "progress"]]
