"""What is decided before anything is created."""

import itertools
import pickle
import sys
import threading
from pathlib import Path
from types import ModuleType

import pytest
from raftsman import Executor, _executable, _import_path, _job, _payload, find_executable
from raftsman._options import PYTHON, parse


@pytest.fixture
def pool(monkeypatch):
    monkeypatch.setenv("RAFTSMAN_EXECUTABLE", sys.executable)
    monkeypatch.setattr("subprocess.Popen", lambda args, **_: pytest.fail(f"ran {args}"))
    with Executor() as executor:
        yield executor


def test_bad_input_creates_nothing(pool, monkeypatch):
    lock = threading.Lock()
    with pytest.raises(pickle.PicklingError, match="the function.*lock"):
        pool.submit(lambda: lock)
    with pytest.raises(pickle.PicklingError, match="call 2.*lock"):
        pool.map(str, [0, 1, lock])
    with pytest.raises(TypeError, match="not callable"):
        pool.submit(3)
    with pytest.raises(ValueError, match="chunksize"):
        pool.map(str, [1], chunksize=0)
    with pytest.raises(TypeError, match="integer"):
        pool.map(str, [1, 2], chunksize=1.5)
    with pytest.raises(ValueError, match="invalid Job name"):
        pool.attach("a b")
    monkeypatch.setattr(_payload, "CALLS_MAX", 10)
    with pytest.raises(ValueError, match="at most 10 calls"):
        pool.map(str, itertools.count())
    monkeypatch.setattr(_payload, "BYTES_MAX", 1000)
    with pytest.raises(ValueError, match=r"function .* has 2,\d+ bytes.*volume="):
        pool.submit(bytes(2000).count, 0)


def test_an_empty_map_needs_no_job(pool):
    assert list(pool.map(str, [])) == pool.submit_many(str, []) == []
    pool.shutdown()
    with pytest.raises(RuntimeError, match="after shutdown"):
        pool.submit(str)


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ({"memroy": "1Gi"}, "memroy.*memory"),
        ({"cpu": object()}, "cpu must be"),
        ({"requirements": ["six==1.17.0"]}, "paths of files"),
        ({"requirements": ["numpy"]}, "paths of files.*write numpy into one"),
        ({"python": "3.9"}, f"3.9.*{PYTHON}"),
        ({"flags": ["-nteam"]}, "as a keyword"),
        ({"flags": ["--each-line", "a"]}, "defines the Job's tasks"),
        ({"reconnect_timeout": -1}, "at least 0"),
    ],
)
def test_bad_keywords(options, message):
    with pytest.raises((TypeError, ValueError), match=message):
        Executor(**options)


def test_keywords_become_flags():
    flags = parse({"image": "i", "env": {"A": "-1"}, "task_timeout": 0.5, "cache": True, "requeue": False, "namespace": "n"})
    assert flags.run == ["--image=i", "--env=A=-1", "--task-timeout=1s", "--cache"]
    assert flags.connection == ["--namespace=n"]


def test_requirements_are_uploaded_once():
    assert f"--python={PYTHON}" in parse({"image": "i", "requirements": __file__}).run
    assert parse({"requirements": __file__}).uploads == [__file__]
    assert len(parse({"requirements": __file__, "upload": Path(__file__).parent}).uploads) == 1


def test_calls_are_divided_among_at_most_a_thousand_tasks():
    assert [_payload.Shape.of(calls, None).tasks for calls in (1, 1000, 1001, 100_000)] == [1, 1000, 501, 1000]
    assert _payload.Shape.of(5000, 1).tasks == 5000
    with pytest.raises(ValueError, match="raise chunksize"):
        _payload.Shape.of(100_001, 1)


@pytest.mark.parametrize(
    ("upload", "expected"),
    [
        (".", "/work/src"),
        ("src:lib", "/work/lib"),
        (".:/work/a", "/work/a/src"),
        ("src/package", "/work/src"),
        ("src/module.py:a/", "/work/a"),
        ("../shared", "/work/shared"),
        ("data", "/work"),
        ("src/package:/rejected/later", "/work"),
    ],
)
def test_the_import_path_follows_the_upload(tmp_path, upload, expected):
    (tmp_path / "project/src/package").mkdir(parents=True)
    (tmp_path / "project/src/module.py").touch()
    assert _import_path.remote_entries(["/usr/lib", "src", "../shared"], [upload], tmp_path / "project")[0] == expected


def test_an_editable_install_needs_no_entry_in_sys_path(monkeypatch):
    monkeypatch.setitem(sys.modules, "edited", ModuleType("edited"))
    sys.modules["edited"].__path__ = ["/project/src/edited"]
    assert "/project/src" in _import_path.local_entries()


def test_attach_rejects_what_it_cannot_load():
    with pytest.raises(ValueError, match="not created by an Executor"):
        _job.from_labels("a", "uid", {})
    with pytest.raises(ValueError, match=f"need Python 3.9.*{PYTHON}"):
        _job.from_labels("a", "uid", {_job.SUBMISSION: "x", _job.CALLS: "1", _job.CHUNKSIZE: "1", _job.VERSION: "3.9"})


@pytest.mark.parametrize("place", ["bin/raftsman", "lib/python/packages/bin/raftsman"], ids=["venv", "target"])
def test_the_executable_is_found_from_the_package(tmp_path, monkeypatch, place):
    packages = tmp_path / "lib/python/packages"
    (packages / "raftsman-1.dist-info").mkdir(parents=True)
    (packages / "raftsman-1.dist-info/RECORD").write_text("../../../bin/raftsman,sha256=x,1\n")
    monkeypatch.setattr(_executable, "__file__", str(packages / "raftsman/_executable.py"))
    monkeypatch.delenv("RAFTSMAN_EXECUTABLE", raising=False)
    monkeypatch.setenv("PATH", "")
    with pytest.raises(FileNotFoundError, match="RAFTSMAN_EXECUTABLE"):
        find_executable()
    (tmp_path / place).parent.mkdir()
    (tmp_path / place).touch(0o755)
    assert find_executable() == str(tmp_path / place)
