"""The script's definitions in the tasks of a Job, which run as local processes."""

import functools
import logging
import pickle
import sys

import cloudpickle
import pytest
from raftsman import _payload, _pickling
from raftsman._task import journal
from test_worker import Task, outcome

pytest_plugins = ["cells"]


@pytest.fixture
def task(tmp_path):
    return Task(tmp_path)


@pytest.fixture
def run(task, monkeypatch):
    """Runs all calls in one task, which the caller has not asked for."""
    monkeypatch.setattr(_payload, "DEFAULT_TASKS_MAX", 1)

    def run(function, values, initializer=None, chunksize=None, path=()):
        _payload.write_code(task.code, function, initializer, (), list(path))
        _payload.write_calls(task.calls, [((value,), {}) for value in values], chunksize)
        return task.attempt()

    return run


STATEFUL = """
    import functools
    total = 0
    seen = []
    class Tally:
        items = []
    @functools.cache
    def cached(): pass
    def count(bound, _, default=[]):
        global total, created
        total += 1
        created = globals().get("created", 0) + 1
        Tally.added = getattr(Tally, "added", 0) + 1
        count.calls = getattr(count, "calls", 0) + 1
        cached()
        lists = [bound, seen, default, Tally.items]
        for items in lists:
            items.append(0)
        return {total, created, Tally.added, count.calls, cached.cache_info().hits + 1, *map(len, lists)}
"""


@pytest.mark.parametrize(("chunksize", "expected"), [(None, [{1}, {1}, {1}]), (3, [{1}, {2}, {3}])])
def test_calls_share_state_only_in_a_chunk_that_the_caller_chose(notebook, run, chunksize, expected):
    assert run(functools.partial(notebook.run(STATEFUL).count, []), "abc", chunksize=chunksize) == expected


def test_what_the_initializer_has_set_up_lasts(notebook, run):
    main = notebook.run("""
        others = []
        def start():
            global own
            own = []
        def count(_):
            own.append(0)
            others.append(0)
            return len(own), len(others)
    """)
    assert run(main.count, "ab", main.start) == [(1, 1), (2, 1)]


def test_an_initializer_that_raises_fails_each_call(notebook, run, task):
    main = notebook.run("def start():\n    raise KeyError('no model')")
    errors = run(str, "ab", main.start)
    assert [repr(error) for error in errors] == ["KeyError('no model')"] * 2 and task.ran.returncode == 1
    assert "in start\n    raise KeyError('no model')" in str(errors[1].__cause__)


def test_a_resumed_task_prefers_the_new_code_to_that_in_the_arguments(notebook, run, task):
    cell = """
        class Step:
            removed = 1
            def run(self): return 1 / 0
        def call(step): return step.run(), isinstance(step, Step), hasattr(step, "removed")
    """
    main = notebook.run(cell)
    assert isinstance(run(main.call, [main.Step()])[0], ZeroDivisionError)
    notebook.restart()
    main = notebook.run(cell.replace("1 / 0", "7").replace("removed = 1", "added = 1"))
    _payload.write_code(task.code, main.call, None, (), [])
    assert task.attempt() == [(7, True, False)]


RESULTS = """
    import dataclasses, enum
    class Status(enum.Enum): OK = 1
    class Failure(Exception): pass
    @dataclasses.dataclass
    class Result:
        status: Status
        def is_ok(self): return self.status is Status.OK
    def train(fails):
        if fails:
            raise Failure()
        return Result(Status.OK)
"""


@pytest.fixture
def attach(notebook, run, task, monkeypatch):
    """Runs a Job, and restarts the notebook. The function loads the outcomes."""
    run(notebook.run(RESULTS).train, [False, False, True])
    notebook.restart()
    monkeypatch.setattr("raftsman._classes.sent", {})
    return lambda: [outcome(*record) for _, record in sorted(journal.read(task.directory / journal.FILE).items())]


def test_after_a_restart_outcomes_have_the_new_classes(notebook, attach):
    main = notebook.run(RESULTS)
    result, _, error = attach()
    assert result == main.Result(main.Status.OK) == pickle.loads(pickle.dumps(result))
    assert type(error) is main.Failure


def test_without_the_classes_outcomes_have_copies(attach):
    first, second, error = attach()
    assert first == second and first.is_ok() and type(error).__name__ == "Failure"
    assert not hasattr(sys.modules["__main__"], "Result")


def test_a_class_with_other_fields_is_not_used(notebook, attach):
    main = notebook.run(RESULTS.replace("status: Status", "state: Status"))
    with pytest.warns(RuntimeWarning, match="`Result` has other fields"):
        result, _, _ = attach()
    assert type(result) is not main.Result and result.status is main.Status.OK and result.is_ok()


def test_the_results_of_version_0_4_are_readable(notebook):
    main = notebook.run(RESULTS)
    method = main.Result.is_ok
    result, error = _pickling.load_result(cloudpickle.dumps(main.train(False)), "a task")
    assert error is None and result.is_ok() and main.Result.is_ok is method


def test_a_traceback_has_the_source_that_ran(notebook, run, task, tmp_path):
    script = tmp_path / "script.py"
    script.write_text("def divide(number):\n    return 1 / number\n")
    exec(compile(script.read_text(), str(script), "exec"), vars(notebook.main))
    run(notebook.main.divide, [0])
    script.write_text("def divide(number):\n    return corrected\n")
    [error] = task.attempt()
    assert "return 1 / number" in str(error.__cause__) and "corrected" not in task.ran.stderr


def test_logs_have_the_callers_level_and_name_the_call(notebook, run, task, caplog):
    caplog.set_level(logging.INFO)
    main = notebook.run("""
        import logging
        def work(number):
            logging.debug("hidden")
            logging.getLogger(__name__).info("got %d", number)
            if number == 6:
                logging.basicConfig(format="own %(message)s")
                logging.info("format")
            return 1 / (number - 5)
    """)
    run(main.work, [4, 5, 6])
    assert "call 0: INFO:__main__:got 4\ncall 1: INFO:__main__:got 5\nraftsman: call 1 raised" in task.ran.stderr
    assert task.ran.stderr.endswith("got 6\nown format\n") and "hidden" not in task.ran.stderr


def test_scipy_draws_from_the_tasks_own_generator(notebook, run):
    main = notebook.run("from scipy.stats import norm\ndef draw(_): return float(norm.rvs())")
    assert len(set(run(main.draw, "abc", path=sys.path))) == 3


SHARING_CLOSURES = {
    "local class": """
        def main():
            seen = []
            class Callback:
                def notify(self): seen.append(0)
            return lambda _: Callback().notify() or seen == [0]
        work = main()
    """,
    "sentinel": """
        MISSING = object()
        work = lambda _, limit=MISSING: limit is MISSING
    """,
    "decorator": """
        seen = []
        def recorded(log):
            return lambda function: lambda value: log.append(value) or function(value)
        @recorded(seen)
        def work(value): return seen == [value]
    """,
}


@pytest.mark.parametrize("case", SHARING_CLOSURES)
def test_a_closure_shares_objects_with_globals_and_classes(notebook, run, case):
    assert run(notebook.run(SHARING_CLOSURES[case]).work, "ab") == [True, True]


def test_a_module_that_runs_as_the_script_has_relative_imports(notebook, run, task, tmp_path):
    (tmp_path / "project").mkdir()
    (tmp_path / "project/settings.py").write_text("RATE = 3")
    main = notebook.run("""
        __package__ = "project"
        def work(number):
            from .settings import RATE
            return RATE * number
    """)
    task.env["PYTHONWARNINGS"] = "error::ImportWarning,error::DeprecationWarning"
    assert run(main.work, [2], path=[str(tmp_path)]) == [6]
