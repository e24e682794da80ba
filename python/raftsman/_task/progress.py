"""The part of a task's checkpoint that counts as progress. The node agent knows `progress` and `progress/single`.

    progress/ended    changes in each attempt in which a call ends
    progress/pass     is left by a kill; see `Task.begin_pass`
    progress/single/  `checkpoint_dir()` in a task with one call; with files here, the agent restores collected files too
    progress/CALL/    `checkpoint_dir()` in a task with several calls
    current           the number of the running call in such a task
"""

import os

# This variable has the absolute path of the task's checkpoint.
CHECKPOINT = "RAFTSMAN_TASK_CHECKPOINT"


def running_call_directory(checkpoint: str) -> str:
    """A variable cannot name the call, because a fork server or a process pool outlives the call that started it."""
    try:
        with open(f"{checkpoint}/current") as file:
            name = file.read().strip()
    except FileNotFoundError:
        name = "single"
    return f"{checkpoint}/progress/{name}"


class Progress:
    def __init__(self, checkpoint: str, calls: range) -> None:
        self.directory = f"{checkpoint}/progress"
        self.journal_size = 0
        self.is_marked = False
        self.current: int | None = None
        os.makedirs(self.directory, exist_ok=True)
        if len(calls) > 1:
            self.current = os.open(f"{checkpoint}/current", os.O_WRONLY | os.O_CREAT, 0o666)
        os.environ[CHECKPOINT] = checkpoint

    def mark(self) -> None:
        """Precedes the record of a call's end. The journal's size at the start of the attempt identifies the attempt."""
        if not self.is_marked:
            with open(f"{self.directory}/ended", "wb") as file:
                file.write(b"%d" % self.journal_size)
            self.is_marked = True

    def select(self, call: int) -> None:
        if self.current is not None:
            os.pwrite(self.current, b"%20d" % call, 0)

    def has_saved(self, call: int) -> bool:
        return any(files for _, _, files in os.walk(f"{self.directory}/{call}"))

    def saved_calls(self) -> list[int]:
        return [int(name) for name in os.listdir(self.directory) if name.isdecimal()]

    def remove(self, call: int) -> None:
        """Keeps `single`, because the task can be interrupted while its collected files are stored."""
        directory = f"{self.directory}/{call}"
        if os.access(directory, os.F_OK):
            import shutil

            shutil.rmtree(directory, ignore_errors=True)
