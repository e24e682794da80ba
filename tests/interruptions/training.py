#!/usr/bin/env python3
"""Tests that a PyTorch training with two ranks on two nodes ends like an undisturbed one. Needs root.

It is preempted, loses a node, and runs past its queue's time limit. Its weights and metrics must be equal, byte for byte.
"""

import argparse
import os
import shutil
import subprocess
import sys
import traceback
from pathlib import Path

import isolation
import results
from cluster import Cluster, Failure, require, wait
from volume import MOUNT, Entry, Volume

HERE = Path(__file__).resolve().parent
RANKS = 2
EPOCHS = 12
PREEMPTED_AT = 3
CRASHED_AT = 6
LIMITED_AT = 9
# Each admission has a minute until its signal, of which importing PyTorch takes a part.
LIMIT = "75s"
SIGNAL = "USR1@15s"
TIMEOUT = 1200


def submit(cluster: Cluster, volume: Volume, python: str, name: str, gates: list[int]) -> None:
    flags = [f"--array={RANKS}", "--gang", "--queue=guest", "--gpus=1", f"--signal={SIGNAL}"]
    flags += ["--checkpoint=state/", "--collect=results/", f"--volume={volume.directory}:{MOUNT}"]
    flags += [f"--upload={HERE / file}:{file}" for file in ("ddp.py", "volume.py")]
    # All Pods share the test's loopback interface.
    flags += ["--env=MASTER_ADDR=127.0.0.1", "--env=MASTER_PORT=29500", "--env=GLOO_SOCKET_IFNAME=lo"]
    cluster.submit(name, flags, [python, "-B", "ddp.py", str(EPOCHS), *map(str, gates)])


def run_undisturbed(cluster: Cluster, python: str) -> results.Files:
    volume = Volume(cluster.directory / "undisturbed")
    submit(cluster, volume, python, "undisturbed", [])
    cluster.wait_until_complete("undisturbed")
    require(len(volume.entries("start")) == RANKS, "the undisturbed run was interrupted")
    files = results.download(cluster, "undisturbed")
    names = {f"{rank}/results/{name}" for rank in range(RANKS) for name in ("metrics.csv", "weights.txt")}
    require(files.keys() == names, f"the undisturbed run produced {sorted(files)}")
    losses = [float(row.split(b",")[1]) for row in files["0/results/metrics.csv"].splitlines()]
    require(len(losses) == EPOCHS and losses[-1] < losses[0] / 2, f"the model has not learned: {losses}")
    print(f"undisturbed: the loss fell from {losses[0]:.3f} to {losses[-1]:.3f}")
    return files


def run_interrupted(cluster: Cluster, volume: Volume, python: str) -> results.Files:
    def reach(epoch: int) -> list[Entry]:
        held = wait(f"epoch {epoch}", lambda: cluster.require_not_failed("train") or volume.at_gate(epoch, RANKS))
        require(len({entry.node for entry in held}) == RANKS, "the ranks share a node")
        require(not any(volume.have_ended([entry]) for entry in held), f"a rank stopped by itself after epoch {epoch}")
        return held

    submit(cluster, volume, python, "train", [PREEMPTED_AT, CRASHED_AT, LIMITED_AT])
    held = reach(PREEMPTED_AT)
    cluster.reclaim_gpus()
    require(volume.have_ended(held), "the owner ran without a preemption")
    print(f"preempted after epoch {PREEMPTED_AT}")

    # Rank 0 survives and saves, but rank 1 loses its metrics. Both must go back.
    lost = reach(CRASHED_AT)[1]
    cluster.crash(lost.node)
    require(volume.have_ended([lost]), "the rank survived the crash of its node")
    cluster.boot(lost.node)
    print(f"lost {lost.node} after epoch {CRASHED_AT}")

    held = reach(LIMITED_AT)
    wait("the queue's time limit", lambda: volume.have_ended(held))
    print(f"reached the queue's time limit after epoch {LIMITED_AT}")
    cluster.wait_until_complete("train")
    print(cluster.cli("job", "why", "train"), end="")
    return results.download(cluster, "train")


def run_inside(binary: Path, python: str) -> int:
    volume = Volume(Path.cwd() / "volume")
    cluster = Cluster(binary, RANKS)
    try:
        cluster.create_queues(f"--default-run-time={LIMIT}")
        expected = run_undisturbed(cluster, python)
        problems = results.differences(run_interrupted(cluster, volume, python), expected)
        for rank in range(RANKS):
            problems += results.wrong_steps(volume, rank, EPOCHS, range(PREEMPTED_AT + 1, CRASHED_AT + 1))
        require(not problems, "; ".join(problems))
    except Exception as error:
        print(error if isinstance(error, Failure) else traceback.format_exc())
        print(volume.diagnostics())
        print(cluster.diagnostics())
        return 1
    print("the weights and metrics equal those of the undisturbed run")
    return 0


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--python", metavar="PATH", required=True, help="a Python that has PyTorch, such as the one from torch.sh")
    parser.add_argument("--binary", metavar="PATH", help="the raftsman executable (default: the one in PATH)")
    parser.add_argument("--keep", action="store_true", help="keep the directory with the logs of the server and agents")
    parser.add_argument("--inside", action="store_true", help=argparse.SUPPRESS)
    arguments = parser.parse_args()
    binary = isolation.find_binary(arguments.binary)
    if arguments.inside:
        isolation.require_isolated()
        return run_inside(binary, arguments.python)
    python = shutil.which(arguments.python)
    if not python or subprocess.run([python, "-c", "import torch.distributed"]).returncode != 0:
        sys.exit(f"needed: a Python that has PyTorch, which {arguments.python!r} is not")

    isolation.exit_on_signals()
    # A virtual environment works only through its symlink, so the path is not resolved.
    outcome = isolation.run(__file__, [f"--binary={binary}", f"--python={os.path.abspath(python)}"], TIMEOUT, arguments.keep)
    print(outcome.output + ("ok" if outcome.passed else "FAILED"))
    return 0 if outcome.passed else 1


if __name__ == "__main__":
    sys.exit(main())
