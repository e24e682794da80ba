import os
import queue
import select
import sys
import threading
import tty
from contextlib import redirect_stderr
from types import SimpleNamespace

import pytest
from raftsman._progress import Progress


@pytest.fixture
def terminal(monkeypatch):
    monkeypatch.setenv("TERM", "xterm")
    master, slave = os.openpty()
    tty.setraw(slave)

    def read_until(end):
        text = b""
        while not text.endswith(end.encode()):
            assert select.select([master], [], [], 60)[0], text
            text += os.read(master, 1)
        return text.decode()

    with open(slave, "w") as file:
        yield file, read_until
    os.close(master)


def start(file, delay):
    with redirect_stderr(file):
        return Progress(delay, interval=0.001)


def test_a_terminal_shows_one_line_with_the_counts_and_the_reason(terminal):
    file, read_until = terminal
    progress = start(file, 0)
    progress.update(0, 0, 2000, "waits\nfor\x1bquota" + "." * 200)
    read_until("\r" + "0/2,000 calls done; waits for quota".ljust(79, ".") + "\x1b[K")
    progress.update(2000, 3, 2000, "stale")
    progress.close()
    progress.close()
    print("next", file=file)
    assert read_until("\n").endswith("\r2,000/2,000 calls done, 3 failed\x1b[K\n")
    assert read_until("\n") == "next\n"


def test_short_work_is_quiet(terminal):
    file, read_until = terminal
    progress = start(file, 3600)
    progress.update(1, 0, 1)
    progress.close()
    print("next", file=file)
    assert read_until("\n") == "next\n"


def test_a_closed_terminal_raises_nothing(terminal):
    file, read_until = terminal
    progress = start(file, 0)
    read_until("done")
    file.close()
    progress.close()


def test_nothing_draws_without_a_terminal(tmp_path):
    before = set(threading.enumerate())
    with open(tmp_path / "log", "w") as file:
        for progress in (start(file, 0), start(None, 0)):
            assert set(threading.enumerate()) <= before
            progress.close()
    assert (tmp_path / "log").read_text() == ""


def test_a_notebook_updates_one_output_of_the_submitting_cell(monkeypatch):
    creators, updates = [], queue.Queue()

    def display(data, raw, display_id):
        creators.append(threading.current_thread())
        return SimpleNamespace(update=lambda data, raw: updates.put(data["text/plain"]))

    shell = SimpleNamespace(kernel=None, execution_count=1)
    monkeypatch.setitem(sys.modules, "IPython", SimpleNamespace(get_ipython=lambda: shell))
    monkeypatch.setitem(sys.modules, "IPython.display", SimpleNamespace(display=display))
    for _ in range(3):
        Progress(3600).close()
    assert updates.empty()
    progress = Progress(0, 0.001)
    progress.update(1, 1, 2, "waits for quota")
    while updates.get(timeout=60) != "1/2 calls done, 1 failed; waits for quota":
        pass
    progress.close()
    assert creators == [threading.current_thread()]
