"""Each script in `differential` prints the same with an Executor as with a spawned ProcessPoolExecutor.

The cluster's image is this host's root, so the client's files are in /dev/shm, of which each Pod has its own.
"""

import concurrent.futures
import functools
import json
import os
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

import pytest

SOURCES = Path(__file__).parents[1] / "differential"
SCRIPTS = sorted(path.name for path in SOURCES.glob("*.py") if path.name != "pools.py")
MODES = {"jobs": {}, "workers": {"max_workers": 2}}
# On a busy machine, one test of all scripts could be taken for a hang.
PARTS = 3
SEES_ONLY_UPLOADS = """
import os, pools
open("secret", "w").close()
here = os.getcwd()
with pools.make_pool() as pool:
    print(pool.submit(lambda: [os.path.exists(f"{here}/{name}") for name in ("secret", "pools.py")]).result())
"""


def output_of(command, pool, directory):
    environment = {**os.environ, "TEST_POOL": json.dumps(pool), "PYTHONWARNINGS": "error::RuntimeWarning"}
    ran = subprocess.run(command, env=environment, cwd=directory, capture_output=True, text=True)
    assert ran.returncode == 0 and ran.stdout, ran.stderr
    return ran.stdout


@functools.cache
def expected(script):
    return output_of([sys.executable, "-B", script], None, SOURCES)


@pytest.fixture(params=MODES)
def run_client(request, cluster):
    # The tasks run this virtual environment's Python, which has numpy.
    environment = {"PATH": f"{Path(sys.executable).parent}:/usr/bin:/bin"}
    options = {**cluster.options, **MODES[request.param], "env": environment, "upload": "."}
    del options["volume"]

    def run_client(*arguments, **more_options):
        with tempfile.TemporaryDirectory(dir="/dev/shm") as directory:
            project = shutil.copytree(SOURCES, f"{directory}/project")
            return output_of([sys.executable, *arguments], options | more_options, project)

    return run_client


def test_tasks_see_only_the_files_that_were_uploaded(run_client):
    assert run_client("-c", SEES_ONLY_UPLOADS, exclude="secret") == "[False, True]\n"


@pytest.mark.parametrize("part", range(PARTS))
@pytest.mark.parametrize("runner", [(), ("pools.py",)], ids=["script", "notebook"])
def test_scripts_print_what_they_do_with_a_process_pool(run_client, runner, part):
    def difference(script):
        try:
            printed = run_client(*runner, script)
        except AssertionError as failure:
            printed = str(failure)
        return printed != expected(script) and f"{script} printed\n{printed}\ninstead of\n{expected(script)}"

    assert len(SCRIPTS) >= 20
    # A client spends most of its time waiting for the cluster.
    with concurrent.futures.ThreadPoolExecutor(4) as threads:
        differences = list(filter(None, threads.map(difference, SCRIPTS[part::PARTS])))
    assert not differences, "\n".join(differences)
