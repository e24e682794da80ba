"""What is sent, what is rejected, and what counts as the same."""

import concurrent.futures
import functools
import marshal
import os
import pickle
import subprocess
import sys
import warnings
from dataclasses import dataclass

import cloudpickle
import numpy
import pandas
import pytest
from raftsman import _payload
from raftsman._pickling import check_function, check_initializer, pack
from raftsman._task.calls import OFFSET

pytest_plugins = ["cells"]


@dataclass
class Holder:
    rate: int
    data: object


@pytest.fixture
def write(tmp_path_factory):
    def write(*values):
        _payload.write_calls(directory := tmp_path_factory.mktemp("calls"), [((value,), {}) for value in values], None)
        return directory

    return write


LARGE = {
    "array": lambda: numpy.arange(100_000),
    "strided array": lambda: numpy.arange(200_000)[::2],
    "frame": lambda: pandas.DataFrame({"number": range(50_000), "text": [str(number) for number in range(50_000)]}),
    "bytes": lambda: bytes(300_000),
    "string": lambda: "x" * 300_000,
    "list": lambda: list(range(100_000)),
    "dict": lambda: {number: [number] for number in range(30_000)},
}
PLACES = {
    "argument": lambda other, large: ((other, large), {}),
    "keyword": lambda other, large: (([other],), {"options": {"rate": other, "data": large}}),
    "partial": lambda other, large: functools.partial(print, other, large),
    "attribute": lambda other, large: ((Holder(other, large),), {}),
}


@pytest.mark.parametrize("place", PLACES)
@pytest.mark.parametrize("kind", LARGE)
def test_equal_large_values_have_the_same_blobs(kind, place):
    first, second = (pack(PLACES[place](other, LARGE[kind]()), "it") for other in (1, "two"))
    assert first.blobs and first.blobs == second.blobs
    assert first.data != second.data and len(first.data) < 5_000


def test_a_change_in_place_gives_another_blob():
    array = numpy.zeros(100_000)
    before = pack(array, "it")
    array[12_345] = 1
    assert pack(array, "it").blobs.keys().isdisjoint(before.blobs)
    assert list(before.blobs.values()) == [bytes(800_000)]


def test_a_map_stores_a_repeated_argument_and_its_classes_once(notebook, write):
    main = notebook.run(f"class Row:\n    '{'documentation ' * 100}'")
    data = bytes(1_000_000)
    directory = write(*((main.Row(), data) for _ in range(100)))
    assert sum(path.stat().st_size for path in directory.iterdir()) < 1_050_000
    assert all(path.name.startswith("raftsman-task.") for path in directory.iterdir())
    [((row, loaded),), _] = _payload.read_calls(directory)[99]
    assert type(row) is main.Row and loaded == data


def test_reading_calls_changes_nothing_in_the_script(notebook, write):
    main = notebook.run("scale = 1\ndef named(): return scale\nunnamed = lambda: scale")
    directory = write(main.named, main.unnamed)
    main.scale = 2
    [((named,), _), ((unnamed,), _)] = _payload.read_calls(directory)
    assert (named is main.named, unnamed(), main.scale) == (True, 1, 2)


def test_the_calls_of_version_0_4_are_readable(tmp_path, write):
    function, *calls = map(cloudpickle.dumps, [len, (("a",), {}), (({1, 2},), {})])
    body = function + b"".join(calls)
    table = OFFSET.pack(len(function)) + OFFSET.pack(len(function + calls[0]))
    settings = marshal.dumps((2, 1, len(body), ["/work"], {"subimport": (lambda: 0).__code__}))
    (tmp_path / "raftsman-task.calls").write_bytes(body + table + settings + OFFSET.pack(len(body + table)))
    assert _payload.read_calls(tmp_path) == [(("a",), {}), (({1, 2},), {})]
    assert _payload.same_calls(tmp_path, write("a", {2, 1})) and not _payload.same_calls(tmp_path, write("a", {1}))


def frame_built_by_column():
    frame = pandas.DataFrame({"a": [1.0, numpy.nan]})
    frame["b"] = [3.0, 4.0]
    return frame


@pytest.mark.parametrize(
    ("one", "other"),
    [
        (set([0, 8]), set([8, 0])),
        (["ab", "ab"], ["ab", "".join("ab")]),
        (float("nan"), -float("nan")),
        (numpy.ones((2, 3)), numpy.ones((2, 3), order="F")),
        (pandas.DataFrame({"a": [1.0, numpy.nan], "b": [3.0, 4.0]}), frame_built_by_column()),
        (Holder(1, frozenset([0, 8])), Holder(1, frozenset([8, 0]))),
    ],
)
def test_equal_arguments_are_the_same_although_their_bytes_differ(write, one, other):
    directories = write(one), write(other)
    assert len(set(map(_payload.calls_digest, directories))) == 2
    assert _payload.same_calls(*directories)


@pytest.mark.parametrize(
    ("one", "other"),
    [
        (1, 1.0),
        (1, True),
        (0.0, -0.0),
        ({1}, {True}),
        ((1,), [1]),
        ((1,), ["tuple", 1]),
        ([[]] * 2, [[], []]),
        (numpy.zeros(2), numpy.zeros(2, dtype=int)),
        (numpy.arange(100_000), numpy.arange(100_000).clip(1)),
        (pandas.DataFrame({"a": [1]}), pandas.DataFrame({"a": [1]}, index=[1])),
        (pandas.Series(["a"]), pandas.Series(["a"], dtype="category")),
        (lambda: 1, lambda: 2),
    ],
)
def test_other_arguments_are_not_the_same(write, one, other):
    assert not _payload.same_calls(write(one), write(other))


def test_another_number_of_calls_is_not_the_same(write):
    assert not _payload.same_calls(write(1), write(1, 1))


def test_an_edited_class_makes_other_arguments_unless_the_code_brings_it(notebook, write, tmp_path):
    cell = "class Job:\n    def __init__(self, size): self.size = size\n    def run(self): return 1"
    old = write(notebook.run(cell).Job(1))
    notebook.restart()
    main = notebook.run(f"\n\n{cell}")
    assert _payload.same_calls(old, write(main.Job(1))) and not _payload.same_calls(old, write(main.Job(2)))
    notebook.run(cell.replace("return 1", "return 2"))
    _payload.write_code(tmp_path, main.Job.run, None, (), [])
    assert not _payload.same_calls(old, write(main.Job(1)))
    assert _payload.same_calls(old, write(main.Job(1)), tmp_path)


SWEEP = """
import dataclasses, enum, functools, pathlib, random, sys, tempfile, typing
from raftsman import _payload
T = typing.TypeVar("T")
WORDS = {"a", "b", "c", "d"}
generator = random.Random()
class Level(enum.Enum): LOW = frozenset("xyz")
@dataclasses.dataclass
class Result(typing.Generic[T]):
    level: Level = Level.LOW
    def total(self): return 10
@functools.cache
def helper(word): return word in {"e", "f", "g"} or word in WORDS
def run(bound, word): return Result(), helper(word), generator.random()
def setup(size): return 20
with tempfile.TemporaryDirectory() as directory:
    print(_payload.write_code(pathlib.Path(directory), functools.partial(run, [30]), setup, (40,), []))
"""


def test_the_digest_of_the_code_depends_only_on_code_and_data(tmp_path):
    def digest(name, source, seed):
        (tmp_path / name).write_text(source)
        environment = {**os.environ, "PYTHONHASHSEED": seed, "PYTHONPATH": os.pathsep.join(sys.path)}
        return subprocess.check_output([sys.executable, tmp_path / name], env=environment)

    assert digest("one.py", SWEEP, "1") == digest("other.py", "\n# A comment.\n" + SWEEP, "2")


def test_each_change_gives_another_digest(notebook, capsys):
    for old in ("nothing", "10", "20", "30", "40", "a", "e", "xyz"):
        notebook.restart()
        notebook.run(SWEEP.replace(f'"{old}"', '"other"') if old.isalpha() else SWEEP.replace(old, "99"))
    assert len(set(capsys.readouterr().out.split())) == 8


def test_unsupported_functions_are_rejected():
    async def fetch():
        pass

    class Fetcher:
        async def __call__(self):
            pass

    for function in (fetch, functools.partial(fetch), Fetcher(), Fetcher().__call__):
        with pytest.raises(TypeError, match="`async def`.*asyncio.run"):
            check_function(function)
    with pytest.raises(TypeError, match="is a generator"):
        check_function(lambda: (yield))
    check_function(Fetcher)


def test_an_initializer_whose_globals_no_call_sees_is_rejected():
    def load():
        global model
        model = 1

    with pytest.raises(TypeError, match="assigns the global `model`.*top level"):
        check_initializer(load)


def test_errors_name_what_cannot_be_pickled(notebook):
    with pytest.raises(pickle.PicklingError, match=r"the arguments: a future .*`result\(\)`"):
        pack(([concurrent.futures.Future()], {}), "the arguments")
    main = notebook.run("rows = (row for row in ())\ndef helper(): return rows\ndef run(): return helper()")
    with pytest.raises(pickle.PicklingError, match="global `rows`, which is needed for the function.*initializer="):
        pack(main.run, "the function")


@pytest.mark.parametrize(
    ("setup", "expression", "warning"),
    [
        ("rng = numpy.random.default_rng(0)", "rng.random()", "global `rng` has a random generator"),
        ("rng = random.Random()\nrng.seed(0)", "rng.random()", "global `rng` has a random generator"),
        ("both = [random.Random()]", "both[0].random()", "global `both` has a random generator"),
        ("random.seed(0)", "random.random()", r"`random.seed\(0\)` has seeded only this process"),
        ("numpy.random.seed(1)", "numpy.random.rand()", r"`numpy.random.seed\(1\)` has seeded only this process"),
        ("random.seed(0)", "random.seed(1) or random.random()", None),
        ("random.seed(0)", "1", None),
        ("rng = numpy.random.default_rng()", "rng.random()", None),
    ],
)
def test_seeding_that_does_not_reach_the_calls_is_reported(notebook, setup, expression, warning):
    main = notebook.run(f"import numpy, random\n{setup}\ndef draw(): return {expression}")
    with pytest.warns(RuntimeWarning, match=warning) if warning else warnings.catch_warnings():
        if not warning:
            warnings.simplefilter("error")
        pack(main.draw, "the function")
