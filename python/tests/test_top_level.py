"""What a script's top level sets in modules does not reach the nodes, so it is reported."""

import sys
import types

import pytest
from raftsman import _top_level

pytest_plugins = ["cells"]

READS_MODE = "def mode(): return os.environ.get('MODE')"


@pytest.mark.parametrize(
    ("cells", "variables", "expected"),
    [
        (["config.RATES['a'] = 2"], [], ["config.RATES['a']"]),
        (["config.RATE = 2", "def initialize(): config.RATE = 2"], [], []),
        (["os.environ['MODE'] = 'x'", READS_MODE], [], ["os.environ['MODE']"]),
        (["os.environ['MODE'] = 'x'", READS_MODE], ["MODE"], []),
        (["os.environ['MODE'] = 'x'"], [], []),
        (["decimal.getcontext().prec = 28"], [], ["decimal.getcontext().prec"]),
        (["own = {}\nown['a'] = 1\nos.sep = os.sep\nnumpy.newaxis = None"], [], []),
    ],
)
def test_assignments_that_a_call_may_read(notebook, monkeypatch, tmp_path, cells, variables, expected):
    config = types.ModuleType("config")
    config.__file__, config.RATES = str(tmp_path / "config.py"), {}
    monkeypatch.setitem(sys.modules, "config", config)
    monkeypatch.setenv("MODE", "")
    for cell in ["import config, decimal, numpy, os", *cells]:
        notebook.run(cell)
    assert [target for target, _ in _top_level.lost_assignments(variables)] == expected
