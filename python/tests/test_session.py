"""What a process that runs many calls keeps between them. Its Session runs in this process, with a namespace of its own."""

import functools
import pickle
import sys

import numpy
import pytest
from raftsman import _payload
from raftsman._pickling import load_result, pack
from raftsman._task import blobs, pickling
from raftsman._task.session import Session

pytest_plugins = ["cells"]


class Worker:
    def __init__(self, directory, initializer=None, *initargs):
        self.directory = directory
        _payload.write_code(directory, None, initializer, initargs, [])
        self.session = Session(str(directory), {"__name__": "__main__"}, [])
        self.session.prepare()

    def load(self, value):
        return self.session.load(_payload.BlobFiles(self.directory).write(pack(value, "it")))

    def call(self, function, *args):
        function, args = self.load(function), self.load(args)
        self.session.repeat_initializer_if_undone()
        result, error = load_result(pickling.dumps(function(*args)), "a worker")
        assert error is None
        return result


@pytest.fixture
def start(tmp_path, monkeypatch):
    monkeypatch.setattr(pickling.references, "script", None)
    monkeypatch.setattr(_payload, "log_levels", dict)
    monkeypatch.setattr(sys, "path", list(sys.path))
    return functools.partial(Worker, tmp_path)


def test_an_unchanged_global_keeps_what_a_call_has_assigned(notebook, start):
    main = notebook.run("""
        count = 0
        def increment():
            global count
            count += 1
            return count
        def read(): return count
    """)
    worker = start()
    assert [worker.call(main.increment), worker.call(main.increment), worker.call(main.read)] == [1, 2, 2]
    main.count = 10
    assert worker.call(main.increment) == 11
    del main.count
    with pytest.raises(NameError, match="count"):
        worker.call(main.read)


@pytest.mark.parametrize("assignment", ["global model; model = name", "globals().update(model=name)"])
def test_the_initializer_wins_over_the_script_as_in_a_job(notebook, start, assignment):
    main = notebook.run(f"model = None\ndef load(name): {assignment}\ndef read(): return model")
    worker = start(main.load, "loaded")
    assert [worker.call(main.read), worker.call(main.read)] == ["loaded", "loaded"]
    main.model = "newer"
    assert worker.call(main.read) == "loaded"


def test_a_redefined_function_arrives_and_leaves_caches_alone(notebook, start):
    main = notebook.run("""
        import functools
        @functools.cache
        def load(): return 2
        def helper(): return load()
        def run(): return helper(), load.cache_info().hits
    """)
    worker = start()
    assert [worker.call(main.run), worker.call(main.run)] == [(2, 0), (2, 1)]
    notebook.run("def helper(): return -load()")
    assert worker.call(main.run) == (-2, 2)


def test_a_redefined_class_keeps_its_instances_and_their_state(notebook, start):
    main = notebook.run("""
        class Model:
            loaded = None
            factor = 1
            def old(self): pass
            def predict(self): return self.factor
        def load(): Model.loaded = Model()
        def run(given): return Model.loaded.predict(), type(given) is type(Model.loaded), hasattr(Model, "old")
    """)
    worker = start(main.load)
    assert worker.call(main.run, main.Model()) == (1, True, True)
    main.Model.factor = 2
    assert worker.call(main.run, stale := main.Model()) == (2, True, True)
    notebook.run("""
        class Model:
            loaded = None
            def predict(self): return "new"
    """)
    assert worker.call(main.run, main.Model()) == ("new", True, False)
    assert worker.call(lambda model: model.predict(), stale) == 2


def test_an_enum_with_other_members_is_another_class(notebook, start):
    main = notebook.run("import enum\nLevel = enum.Enum('Level', 'LOW')\ndef last(): return list(Level)[-1]")
    worker = start()
    assert worker.call(main.last) is main.Level.LOW
    notebook.run("Level = enum.Enum('Level', 'HIGH')")
    assert worker.call(main.last) is main.Level.HIGH


def test_a_large_global_is_loaded_once_and_bound_data_each_time(notebook, start):
    main = notebook.run("""
        table = list(range(100_000))
        def grow(bound):
            table.append(0)
            bound.append(0)
            return len(table), len(bound)
    """)
    worker = start()
    function = functools.partial(main.grow, list(range(100_000)))
    assert [worker.call(function), worker.call(function)] == [(100_001, 100_001), (100_002, 100_001)]


def test_a_later_function_shares_the_object_that_the_initializer_has_filled(notebook, start):
    main = notebook.run("state = {}\ndef fill(): state['a'] = 1\ndef read(own=state): return own, own is state")
    assert start(main.fill).call(main.read) == ({"a": 1}, True)


def test_globals_that_share_an_object_still_do_if_one_was_sent_earlier(notebook, start):
    main = notebook.run("first = {'a': []}\nsecond = [first['a']]\ndef shares(): return second[0] is first['a']")
    notebook.run("def read(): return first")
    worker = start()
    assert (worker.call(main.read), worker.call(main.shares)) == ({"a": []}, True)


def test_a_result_does_not_take_along_the_globals_of_its_class(notebook, start):
    main = notebook.run("""
        class Result:
            def owner(self): return connection
        def connect():
            global connection
            connection = (number for number in ())
    """)
    assert type(start(main.connect).call(main.Result)) is main.Result


@pytest.mark.parametrize("mapped_from", [1, 1 << 30], ids=["mapped", "read"])
def test_each_load_of_an_array_is_a_writable_copy(start, monkeypatch, mapped_from):
    monkeypatch.setattr(blobs, "MAPPED_BYTES_MIN", mapped_from)
    worker = start()
    first, second = worker.load([numpy.zeros(10_000), numpy.zeros(10_000)])
    first += 1
    assert (first.sum(), second.sum(), worker.load(numpy.zeros(10_000)).sum()) == (10_000, 0, 0)


def test_a_wrapper_that_needs_nothing_from_its_module_runs_without_it(notebook, start, monkeypatch):
    helpers = type(sys)("helpers_on_the_client")
    source = "import functools\nFACTOR = 2\ndef doubled(function): return functools.wraps(function)(lambda: FACTOR * function())"
    exec(source, vars(helpers))
    worker = start()
    with monkeypatch.context() as client:
        client.setitem(sys.modules, helpers.__name__, helpers)
        main = notebook.run("from helpers_on_the_client import doubled\n@doubled\ndef four(): return 2")
        packed = pack(main.four, "it")
    assert worker.session.load(packed.data)() == 4


@pytest.mark.parametrize("slots", ["", "__slots__ = ['data']"], ids=["dict", "slots"])
def test_a_model_and_its_optimizer_share_their_tensors(notebook, start, slots):
    main = notebook.run(f"""
        class Tensor:
            {slots}
            def __init__(self, data): self.data = data
            def __hash__(self): return id(self)
            def __reduce__(self): return Tensor, (self.data,)
        model = [Tensor(bytes(100_000))] * 100
        optimizer = model.copy()
        def shares(model, optimizer): return model[0] is optimizer[0]
        def globals_share(): return shares(model, optimizer)
    """)
    worker = start()
    assert worker.call(main.shares, main.model, main.optimizer)
    assert worker.call(main.globals_share)


@pytest.mark.parametrize(("second", "shared"), [("options", "second"), ("[options]", "second[0]")], ids=["contained", "common"])
def test_globals_that_arrived_with_separate_calls_share_their_object(notebook, start, second, shared):
    main = notebook.run(f"""
        options = []
        first, second = [options], {second}
        def read_first(): return first
        def read_second(): return second
        def count():
            first[0].append(0)
            return len({shared})
    """)
    worker = start()
    worker.call(main.read_first)
    worker.call(main.read_second)
    assert [worker.call(main.count), worker.call(main.count)] == [1, 2]


def test_generated_functions_keep_their_own_globals(notebook, start):
    main = notebook.run("""
        def generate(factory):
            namespace = {**globals(), "_factory": factory}
            exec("def create(): return _factory()", namespace)
            return namespace["create"]
        creators = [generate(list), generate(dict)]
        def run(): return [create() for create in creators]
    """)
    assert start().call(main.run) == [[], {}]


@pytest.mark.parametrize("expression", ["len(frame.query('size <= @limit'))", "eval('limit + 0')"])
def test_a_global_that_only_an_expression_names_is_up_to_date(notebook, start, expression):
    main = notebook.run(f"""
        import pandas
        frame = pandas.DataFrame(dict(size=[1, 2, 3]))
        limit = 1
        def read(): return limit
        def count(): return {expression}
    """)
    worker = start()
    worker.call(main.read)
    main.limit = 2
    assert worker.call(main.count) == 2


def test_a_global_is_loaded_after_what_its_factory_uses(notebook, start):
    main = notebook.run("""
        def restore(size): return Box(size)
        class Box:
            def __init__(self, size): self.size = size
            def __reduce__(self): return restore, (self.size,)
        box = Box(2)
        def run(): return box.size
    """)
    assert start().call(main.run) == 2


def test_a_large_argument_is_pickled_with_its_registered_function(notebook, start):
    main = notebook.run("""
        import copyreg, threading
        class Store:
            def __init__(self, data): self.data, self.lock = data, threading.Lock()
        copyreg.pickle(Store, lambda store: (Store, (store.data,)))
    """)
    assert start().call(lambda store: len(store.data), main.Store(bytes(100_000))) == 100_000


def test_a_class_body_reads_the_global_that_its_attribute_is_named_after(notebook, start):
    main = notebook.run("""
        rate = 3
        def run():
            class Options: rate = rate
            return Options.rate
    """)
    assert start().call(main.run) == 3


def test_a_cell_that_cannot_be_loaded_leaves_the_session_usable(notebook, start):
    main = notebook.run("""
        class Unloadable:
            def __reduce__(self): return int, ("x",)
        value = Unloadable()
        def read(): return value
    """)
    worker = start()
    for _ in range(2):
        with pytest.raises(ValueError):
            worker.call(main.read)
    main.value = pickle.HIGHEST_PROTOCOL
    assert worker.call(main.read) == pickle.HIGHEST_PROTOCOL


@pytest.mark.parametrize(
    "change",
    ["FACTOR = 2.0", "def helper(extra=1): return 5", "helper.__defaults__ = (2,)", "sum = len", "FACTOR = [2]", "run.bonus = 1"],
)
def test_each_change_to_a_simple_function_arrives(notebook, start, change):
    main = notebook.run("""
        FACTOR = 2
        def helper(extra=1): return FACTOR * extra
        def run(): return repr((helper(), sum([7]), vars(run)))
    """)
    worker = start()
    before = worker.call(main.run)
    assert pack(main.run, "it") is pack(main.run, "it")
    notebook.run(change)
    assert worker.call(main.run) == main.run() != before


def test_a_warning_filter_may_name_a_module_that_the_node_lacks(notebook, start, monkeypatch):
    module = type(sys)("only_here")
    module.LocalWarning = type("LocalWarning", (Warning,), {"__module__": "only_here"})
    module.Model = type("Model", (), {"__module__": "only_here"})
    monkeypatch.setitem(sys.modules, "only_here", module)
    filters, model = (pack(value, "it").data for value in ([("ignore", module.LocalWarning)], module.Model))
    monkeypatch.delitem(sys.modules, "only_here")
    session = start().session
    assert issubclass(session.load(filters)[0][1], Warning)
    with pytest.raises(ModuleNotFoundError, match="only_here.*on the node"):
        session.load(model)


@pytest.mark.parametrize("fresh", ["[]", "Steps()"])
def test_a_global_that_is_bound_to_an_equal_object_starts_over(notebook, start, fresh):
    main = notebook.run("class Steps(list): pass\ndef train(): return steps.append(1) or len(steps)")
    worker = start()
    for _ in range(3):
        notebook.run(f"steps = {fresh}")
        assert [worker.call(main.train), worker.call(main.train)] == [1, 2]


def test_the_initializer_runs_again_if_a_changed_global_has_undone_it(notebook, start):
    main = notebook.run("""
        state, runs = {"scale": 1, "epoch": 0}, []
        def initialize(): runs.append(state.update(scale=1000))
        def read(): return state["scale"], state["epoch"], len(runs)
    """)
    worker = start(main.initialize)
    assert worker.call(main.read) == worker.call(main.read) == (1000, 0, 1)
    main.state["epoch"] = 1
    assert worker.call(main.read) == worker.call(main.read) == (1000, 1, 2)
