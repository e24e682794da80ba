"""Runs tasks as local processes, without site-packages."""

import os
import signal
import subprocess
import sys
import threading
from dataclasses import dataclass

import pytest
from raftsman import RemoteError, _payload, _pickling
from raftsman._task import journal


class Task:
    def __init__(self, directory):
        self.directory = directory
        self.code = directory / "payload/code"
        self.calls = directory / "payload/calls"
        self.env = {"JOB_COMPLETION_INDEX": "0"}
        self.code.mkdir(parents=True)
        self.calls.mkdir()
        (directory / journal.DIRECTORY).mkdir()

    def map(self, function, values):
        _payload.write_code(self.code, function, None, (), [])
        _payload.write_calls(self.calls, [((value,), {}) for value in values], len(values))
        return self.attempt()

    def start(self):
        command = [sys.executable, "-S", self.code / "raftsman-task.py"]
        options = {"cwd": self.directory, "env": self.env, "start_new_session": True}
        self.ran = subprocess.run(command, capture_output=True, text=True, **options)

    def attempt(self):
        self.start()
        return [outcome(*record) for _, record in sorted(journal.read(self.directory / journal.FILE).items())]


def outcome(kind, data):
    if kind == journal.RETURNED:
        result, error = _pickling.load_result(data, "a task")
        return error or result
    if kind == journal.RAISED:
        return _pickling.load_exception(data, "a task")
    return {journal.STARTED: "started", journal.KILLED: "killed", journal.CRASHED: data.decode()}[kind]


@pytest.fixture
def task(tmp_path):
    return Task(tmp_path)


def test_a_plain_function_imports_nothing_slow(task):
    slow = {"cloudpickle", "pickle", "typing", "re", "enum"}
    assert task.map(lambda _: slow & set(sys.modules), [0, 1]) == [set(), set()]
    assert task.ran.returncode == 0


def test_each_call_keeps_its_own_outcome(task):
    class Unloadable:
        def __reduce__(self):
            return int, ("x",)

    calls = [lambda: 1 / 0, lambda: sys.exit(3), lambda: threading.Lock(), Unloadable, Unloadable(), lambda: 7]
    divided, exited, unpicklable, unloadable, argument, last = task.map(lambda call: call(), calls)
    assert isinstance(divided, ZeroDivisionError) and "lambda: 1 / 0" in str(divided.__cause__)
    assert isinstance(exited, SystemExit) and exited.code == 3
    assert isinstance(unpicklable, RemoteError) and "result cannot be pickled" in str(unpicklable)
    assert isinstance(unloadable, RemoteError) and "cannot be unpickled" in str(unloadable)
    assert isinstance(argument, ValueError) and last == 7
    assert task.ran.returncode == 1 and "ZeroDivisionError" in task.ran.stderr


def test_awkward_exceptions_keep_their_message_and_traceback(task):
    class TwoArguments(Exception):
        def __init__(self, first, second):
            super().__init__(first + second)
            self.first = first

    class Formats(Exception):
        def __init__(self, text):
            super().__init__(f"bo{text}")

    class Empty(Exception):
        def __len__(self):
            return 0

    class Unloadable:
        def __reduce__(self):
            return int, ("x",)

    @dataclass(frozen=True)
    class Frozen(Exception):
        text: str

    def fail(make):
        raise make()

    makers = [lambda: TwoArguments("bo", "om"), lambda: Formats("om"), lambda: Frozen("boom"), lambda: Empty("boom")]
    errors = task.map(fail, [*makers, lambda: KeyError("boom", threading.Lock()), lambda: KeyError("boom", Unloadable())])
    assert list(map(type, errors)) == [TwoArguments, Formats, Frozen, RemoteError, RemoteError, RemoteError]
    assert (errors[0].first, str(errors[1])) == ("bo", "boom")
    assert all("boom" in str(error) and "in fail" in str(error.__cause__) for error in errors)


def test_a_crash_spares_the_other_calls(task):
    calls = [int, lambda: os.kill(os.getpid(), signal.SIGSEGV), int, lambda: os._exit(0), int]
    assert task.map(lambda call: call(), calls) == [0, "was killed by SIGSEGV", 0, "exited with code 0", 0]
    assert task.ran.returncode == 128 + signal.SIGSEGV


def test_a_task_whose_only_call_exits_has_not_succeeded(task):
    assert task.map(os._exit, [0]) == ["exited with code 0"]
    assert task.ran.returncode == 1


def test_a_continuation_repeats_only_the_killed_call_and_a_retry_only_failures(task):
    def call(letter):
        with open("log", "a") as log:
            log.write(letter)
        if letter == "k" and not os.path.exists("fixed"):
            os.killpg(0, signal.SIGKILL)
        return os.stat("fixed").st_size if letter == "e" else letter

    assert task.map(call, "aekb")[2:] == ["started"]
    with open(task.directory / journal.FILE, "ab") as file:
        file.write(journal.HEADER.pack(2, journal.RETURNED, 100) + b"torn")
    assert task.attempt()[2:] == ["started"]
    assert task.attempt()[2:] == ["killed", "b"] and task.ran.returncode == 247
    assert "call 2 was killed twice" in task.ran.stderr
    (task.directory / "fixed").touch()
    assert task.attempt() == ["a", 0, "k", "b"] and task.ran.returncode == 0
    assert (task.directory / "log").read_text() == "aekkbek"


def test_one_kill_fails_no_call(task):
    def call(name):
        if not os.path.exists(name):
            os.mkdir(name)
            os.kill(os.getpid(), signal.SIGKILL)
        return name

    assert task.map(call, "ab") == ["started"] and task.ran.returncode == 137
    assert task.attempt() == ["a", "started"]
    assert task.attempt() == ["a", "b"] and task.ran.returncode == 0


def test_an_interrupted_call_runs_again_after_the_others(task):
    def call(value):
        if value == 1:
            os.kill(os.getppid(), signal.SIGTERM)
            signal.pause()
        return value

    assert task.map(call, [0, 1, 2]) == [0, "started"]
    assert task.attempt() == [0, "started", 2] and task.ran.returncode == 143


def test_a_missing_module_names_the_remedy(task):
    assert [(error.name, "upload=" in str(error)) for error in task.map(outcome, [1, 2])] == [(__name__, True)] * 2


def test_another_python_names_both_versions(task):
    task.map(str, [1])
    (task.code / "raftsman-task.py").write_text(
        "import sys; sys.version_info = (3, 8); sys.implementation.cache_tag = 'cpython-38'\n" + _payload.SCRIPT
    )
    task.start()
    assert "image has Python 3.8" in task.ran.stderr and f"from Python {_payload.PYTHON}" in task.ran.stderr


MAIN = """
import multiprocessing
class Box:
    def __init__(self, value): self.value = value
    def scaled(self): return self.value * scale
scale = 1
def rescale(box):
    global scale
    scale = 2
    return Box(box.scaled())
def square(value): return Box(value * value)
def fan_out(method):
    with multiprocessing.get_context(method).Pool(1) as pool:
        return pool.apply_async(square, [3]).get(120)
"""


def test_definitions_in_main_work_with_multiprocessing(task):
    exec(MAIN, main := {"__name__": "__main__"})
    boxes = task.map(main["fan_out"], ["fork", "spawn", "forkserver"])
    assert [(type(box), box.value) for box in boxes] == [(main["Box"], 9)] * 3


def test_methods_keep_their_globals_on_both_sides(task):
    exec(MAIN, main := {"__name__": "__main__"})
    [box] = task.map(main["rescale"], [main["Box"](3)])
    main["scale"] = 10
    assert box.scaled() == 60


def test_a_task_can_import_this_package_without_installing_it(task):
    assert task.map(lambda name: __import__(name).Executor.__name__, ["raftsman"]) == ["Executor"]
