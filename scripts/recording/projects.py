"""Leaves work in the namespace `project`, which the suite `compatibility::projects` continues."""

import json
import socket
from pathlib import Path

from .processes import PYTHON, Dev, eventually, run

BATCH = "/apis/batch/v1/namespaces/project"
REPORT = """\
# /// script
# requires-python = ">=3.9"
# dependencies = ["alpha==1.0"]
# ///
import alpha
alpha.main()
"""
# The first task stores its outcomes as a result. The second fails, and so stores them as a checkpoint.
CALLS = """\
import operator, raftsman
with raftsman.Executor(namespace="project", image="python", progress=False) as pool:
    pool.submit_many(operator.floordiv, [12] * 4, [1, 2, 0, 3], chunksize=2, name="calls")
"""
# `Tag` has no methods, and so no bytecode: any version of Python can load a copy of it.
CLASSES = """\
import dataclasses, raftsman

@dataclasses.dataclass
class Point:
    x: int
    y: int

    def swapped(self):
        return Point(self.y, self.x)

class OnDiagonal(Exception):
    pass

class Tag:
    pass

def convert(value):
    if isinstance(value, str):
        tag = Tag()
        tag.text = value
        return tag
    if value.x == value.y:
        raise OnDiagonal(value)
    return value.swapped()

with raftsman.Executor(namespace="project", image="python", progress=False) as pool:
    pool.submit_many(convert, [Point(1, 2), Point(3, 4), Point(5, 5), Point(6, 7)], chunksize=2, name="points")
    pool.submit_many(convert, ["red"], name="tags")
"""


def run_job(dev: Dev, name: str, script: str, flags: list[str], condition: str) -> None:
    dev.cli("job", "run", "--namespace=project", "--detach", f"--name={name}", "--image=busybox", *flags, "--", "sh", "-c", script)
    dev.wait(f"{BATCH}/jobs/{name}", condition)


def run_python(dev: Dev, python_path: Path, work: Path, *args: str) -> None:
    variables = [f"PYTHONPATH={python_path}", f"RAFTSMAN_EXECUTABLE={dev.raftsman}", f"KUBECONFIG={dev.kubeconfig}"]
    run("env", f"--chdir={work}", *variables, PYTHON, *args)


def store_retired_job(dev: Dev) -> None:
    # The lowest limit is 1, so it takes a newer Job to retire one.
    run_job(dev, "retired", "echo farewell | tee out", ["--generated-name", "--collect=out"], "Complete")
    run_job(dev, "newer", "sleep 1", ["--generated-name"], "Complete")
    dev.cli("retirement", "enable", "--jobs=1", "--pods=1", "--min-age=1s")
    eventually(lambda: all(job["metadata"]["name"] != "retired" for job in dev.get(f"{BATCH}/jobs")["items"]))
    dev.cli("retirement", "enable", "--jobs=1000", "--pods=1000")


def store_script_classes(dev: Dev, python_path: Path, work: Path) -> None:
    """The arguments, results and an exception are instances of classes in `__main__`."""
    script = work / "classes.py"
    script.write_text(CLASSES)
    run_python(dev, python_path, work, script.name)
    dev.wait(f"{BATCH}/jobs/points", "Failed")
    dev.wait(f"{BATCH}/jobs/tags", "Complete")


def store_projects(dev: Dev, python_path: Path, work: Path) -> list[str]:
    """Returns the paths of the objects. Call it before any other Job runs, because it retires finished Pods."""
    dev.create("/api/v1/namespaces", "project")
    store_retired_job(dev)
    sweep = 'echo "$COLOR $ATTEMPT" > out; ! grep "blue first" out'
    run_job(dev, "sweep", sweep, ["--each=COLOR=red,blue", "--env=ATTEMPT=first", "--collect=out"], "Failed")
    run_job(dev, "train", "cat state/step || { echo saved > state/step; exit 1; }", ["--checkpoint=state/"], "Failed")

    script = work / "report.py"
    script.write_text(REPORT)
    flags = ["--schedule=@yearly", "--suspend", "--python=3.13", f"--upload={script}"]
    dev.cli("cron", "create", "report", "--namespace=project", *flags, "--", script.name)

    run_python(dev, python_path, work, "-c", CALLS)
    dev.wait(f"{BATCH}/jobs/calls", "Failed")
    store_script_classes(dev, python_path, work)
    names = ["jobs/sweep", "jobs/train", "jobs/calls", "jobs/points", "jobs/tags", "cronjobs/report"]
    return ["/api/v1/namespaces/kube-system", *(f"{BATCH}/{name}" for name in names)]


def store_webhook(dev: Dev) -> dict[str, object]:
    """Returns its secret and its entry in `webhook list`. It selects no recorded Job, so nothing is sent to its URL."""
    with socket.create_server(("127.0.0.1", 0)) as listener:
        url = f"http://127.0.0.1:{listener.getsockname()[1]}/"
        flags = ["--namespace=project", "--selector=page=true", "--events=failed,stuck", "--header=X-Team: data"]
        secret = dev.cli("webhook", "add", "pager", f"--url={url}", *flags)
    return {"secret": secret.strip(), "listed": json.loads(dev.cli("webhook", "list", "-o=json"))["items"][0]}
