import collections
import json
import os
import signal
import subprocess
import time

CALLS = 10_000


def test_only_the_calls_of_a_drained_node_run_again(cluster, tmp_path):
    directory = str(tmp_path)

    def call(number):
        task = os.environ["JOB_COMPLETION_INDEX"]
        with open(f"{directory}/runs", "a") as file:
            file.write(f"{number} {task}\n")
        # Each fault meets a running call on every worker.
        for first, fault in ((3_000, "killed"), (6_000, "drained")):
            while number >= first and not os.path.exists(f"{directory}/{fault}"):
                open(f"{directory}/before-{fault}-{task}", "a").close()
                time.sleep(0.02)
        return number * number

    def all_wait_for(fault):
        cluster.until(lambda: len(list(tmp_path.glob(f"before-{fault}-*"))) >= 4)

    pool = cluster.executor(max_workers=4)
    futures = [pool.submit(call, number) for number in range(CALLS)]
    all_wait_for("killed")
    os.kill(int(os.environ["TEST_SERVER_PID"]), signal.SIGKILL)
    (tmp_path / "killed").touch()
    all_wait_for("drained")
    tasks = json.loads(cluster.run("job", "tasks", futures[0].job, "-o", "json"))
    drained = [str(task["index"]) for task in tasks if task["node"] == tasks[0]["node"]]
    subprocess.run([cluster.executable, "node", "drain", tasks[0]["node"]], check=True)
    (tmp_path / "drained").touch()

    assert [future.result() for future in futures] == [number * number for number in range(CALLS)]
    runs = collections.defaultdict(list)
    for line in (tmp_path / "runs").read_text().splitlines():
        runs[line.split()[0]].append(line.split()[1])
    repeated = [runners for runners in runs.values() if len(runners) > 1]
    assert len(runs) == CALLS and len(repeated) == len(drained) > 0
    assert all(len(runners) == 2 and runners[0] in drained for runners in repeated)
