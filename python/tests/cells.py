"""A main module for tests, in which cells run as they do in a notebook."""

import itertools
import linecache
import sys
import textwrap
import types

import pytest

CELL_NUMBERS = itertools.count()


class Notebook:
    def __init__(self, monkeypatch):
        self.monkeypatch = monkeypatch
        self.restart()

    def restart(self):
        self.main = types.ModuleType("__main__")
        self.monkeypatch.setitem(sys.modules, "__main__", self.main)
        linecache.clearcache()

    def run(self, cell):
        cell = textwrap.dedent(cell)
        name = f"/tmp/ipykernel/{next(CELL_NUMBERS)}.py"
        linecache.cache[name] = (len(cell), None, cell.splitlines(keepends=True), name)
        exec(compile(cell, name, "exec"), vars(self.main))
        return self.main


@pytest.fixture
def notebook(monkeypatch):
    yield Notebook(monkeypatch)
    linecache.clearcache()
