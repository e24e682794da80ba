"""Each script in `differential` prints the same with an Executor as with a spawned ProcessPoolExecutor.

The cluster's image is this host's root, so the client gets a mount namespace, with its files in a tmpfs.
"""

import functools
import json
import os
import subprocess
import sys
from pathlib import Path

import pytest

SOURCES = Path(__file__).parents[1] / "differential"
SCRIPTS = sorted(path.name for path in SOURCES.glob("*.py") if path.name != "pools.py")
MODES = {"jobs": {}, "workers": {"max_workers": 2}}
# The arguments are a directory to cover, the sources, and a command.
IN_PRIVATE_COPY = 'mount -t tmpfs tmpfs "$1" && cp -r "$2" "$1/project" && cd "$1/project" && shift 2 && exec "$@"'
SEES_ONLY_UPLOADS = """
import os, pools
open("secret", "w").close()
here = os.getcwd()
with pools.make_pool() as pool:
    print(pool.submit(lambda: [os.path.exists(f"{here}/{name}") for name in ("secret", "pools.py")]).result())
"""


def output_of(command, pool, directory=None):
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
        private = ["unshare", "--map-root-user", "--mount", "sh", "-c", IN_PRIVATE_COPY, "sh", cluster.directory, SOURCES]
        return output_of([*private, sys.executable, "-B", *arguments], options | more_options)

    return run_client


def test_tasks_see_only_the_files_that_were_uploaded(run_client):
    assert run_client("-c", SEES_ONLY_UPLOADS, exclude="secret") == "[False, True]\n"


@pytest.mark.parametrize("script", SCRIPTS)
def test_as_a_script(run_client, script):
    assert run_client(script) == expected(script)


@pytest.mark.parametrize("script", SCRIPTS)
def test_as_a_notebook(run_client, script):
    assert run_client("pools.py", script) == expected(script)
