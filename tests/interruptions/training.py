#!/usr/bin/env python3
"""Tests that a PyTorch training with two ranks under plain torchrun ends like an undisturbed one, byte for byte. Needs root.

signals: it saves on a signal. It is preempted, loses a node, and runs past its queue's time limit.
failures: it saves every few epochs, and handles no signal. It loses a node for good, and then its only server for a while.
host-network, pod-network: it runs beside a second gang, restarts after a failure, fails again, and is retried.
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
from cluster import LOST_TIMEOUT, SHORT_TOLERATION, Cluster, Failure, require, wait
from volume import FAIL, MOUNT, PROCEED, Entry, Volume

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


def submit(cluster: Cluster, volume: Volume, python: str, name: str, gates: list[int], *own_flags: str) -> None:
    flags = [f"--array={RANKS}", "--gang", *own_flags, f"--env=PATH={Path(python).parent}:/usr/bin:/bin"]
    flags += ["--checkpoint=state/", "--collect=results/", f"--volume={volume.directory}:{MOUNT}"]
    flags += [f"--upload={HERE / file}:{file}" for file in ("ddp.py", "volume.py")]
    cluster.submit(name, flags, ["torchrun", "ddp.py", str(EPOCHS), *map(str, gates)])


def reach(cluster: Cluster, volume: Volume, job: str, epoch: int) -> list[Entry]:
    held = wait(f"epoch {epoch}", lambda: cluster.require_not_failed(job) or volume.at_gate(epoch, RANKS), LOST_TIMEOUT)
    require(not any(volume.have_ended([entry]) for entry in held), f"a rank stopped by itself after epoch {epoch}")
    return held


def run_undisturbed(cluster: Cluster, python: str) -> results.Files:
    volume = Volume(cluster.directory / "undisturbed")
    submit(cluster, volume, python, "undisturbed", [])
    return undisturbed_results(cluster, volume)


def undisturbed_results(cluster: Cluster, volume: Volume) -> results.Files:
    cluster.wait_until_complete("undisturbed")
    require(len(volume.entries("start")) == RANKS, "the undisturbed run was interrupted")
    files = results.download(cluster, "undisturbed")
    names = {f"{rank}/results/{name}" for rank in range(RANKS) for name in ("metrics.csv", "weights.txt")}
    require(files.keys() == names, f"the undisturbed run produced {sorted(files)}")
    losses = [float(row.split(b",")[1]) for row in files["0/results/metrics.csv"].splitlines()]
    require(len(losses) == EPOCHS and losses[-1] < losses[0] / 2, f"the model has not learned: {losses}")
    print(f"undisturbed: the loss fell from {losses[0]:.3f} to {losses[-1]:.3f}")
    return files


def signals(cluster: Cluster, volume: Volume, python: str) -> list[str]:
    cluster.create_queues(f"--default-run-time={LIMIT}")
    expected = run_undisturbed(cluster, python)
    submit(cluster, volume, python, "train", [PREEMPTED_AT, CRASHED_AT, LIMITED_AT], "--queue=guest", "--gpus=1", f"--signal={SIGNAL}")
    held = reach(cluster, volume, "train", PREEMPTED_AT)
    require(len({entry.node for entry in held}) == RANKS, "the ranks share a node")
    cluster.reclaim_gpus()
    require(volume.have_ended(held), "the owner ran without a preemption")
    print(f"preempted after epoch {PREEMPTED_AT}")

    # Rank 0 survives and saves, but rank 1 loses its metrics. Both must go back.
    lost = reach(cluster, volume, "train", CRASHED_AT)[1]
    cluster.crash(lost.node)
    require(volume.have_ended([lost]), "the rank survived the crash of its node")
    cluster.boot(lost.node)
    print(f"lost {lost.node} after epoch {CRASHED_AT}")

    held = reach(cluster, volume, "train", LIMITED_AT)
    wait("the queue's time limit", lambda: volume.have_ended(held))
    print(f"reached the queue's time limit after epoch {LIMITED_AT}")
    cluster.wait_until_complete("train")
    print(cluster.cli("job", "why", "train"), end="")
    problems = results.differences(results.download(cluster, "train"), expected)
    for rank in range(RANKS):
        problems += results.wrong_steps(volume, rank, EPOCHS, range(PREEMPTED_AT + 1, CRASHED_AT + 1))
    return problems


def failures(cluster: Cluster, volume: Volume, python: str) -> list[str]:
    stored_at, lost_at, outage_at = 3, 5, 8
    expected = run_undisturbed(cluster, python)
    submit(cluster, volume, python, "train", [stored_at, lost_at, outage_at], "--gpus=1", f"--env=SAVE_EVERY={stored_at}")
    held = reach(cluster, volume, "train", stored_at)

    def is_stored() -> bool:
        return any(file.read_text() == str(stored_at) for file in cluster.stored_files("train", "epoch"))

    wait("the checkpoint to be stored", is_stored, LOST_TIMEOUT)
    volume.order(held, PROCEED)

    lost = reach(cluster, volume, "train", lost_at)[0]
    cluster.crash(lost.node)
    cluster.boot("node-spare")
    print(f"lost {lost.node} with rank 0 after epoch {lost_at}")

    held = reach(cluster, volume, "train", outage_at)
    cluster.crash_server()
    try:
        wait("the ranks to be frozen", lambda: volume.are_frozen(held))
    finally:
        cluster.boot_server()
    print(f"was frozen without a server after epoch {outage_at}")
    volume.order(held, PROCEED)
    cluster.wait_until_complete("train")
    print(cluster.cli("job", "why", "train"), end="")

    # A copy that is taken between two saves has the metrics of epochs that then run again.
    def weights(files: results.Files) -> results.Files:
        return {name: content for name, content in files.items() if name.endswith("weights.txt")}

    problems = results.differences(weights(results.download(cluster, "train")), weights(expected))
    for rank in range(RANKS):
        problems += results.wrong_steps(volume, rank, EPOCHS, range(stored_at + 1, lost_at + 1)) + results.overlaps(volume, rank)
    if len(volume.entries("start")) != 2 * RANKS:
        problems.append("the gang did not restart exactly once")
    return problems


def restart_and_retry(cluster: Cluster, volume: Volume, python: str) -> list[str]:
    # The undisturbed gang keeps its port and its connections throughout.
    other = Volume(cluster.directory / "undisturbed")
    submit(cluster, other, python, "undisturbed", [1])
    waiting = reach(cluster, other, "undisturbed", 1)
    submit(cluster, volume, python, "train", [2, 4], "--retries=1")
    volume.order(reach(cluster, volume, "train", 2)[:1], FAIL)
    volume.order(reach(cluster, volume, "train", 4)[1:], FAIL)
    wait("the Job to fail", lambda: cluster.condition("train", "Failed"))
    cluster.cli("job", "retry", "train", "--from-checkpoint=none")
    cluster.wait_until_complete("train-r1")
    other.order(waiting, PROCEED)
    return results.differences(results.download(cluster, "train"), undisturbed_results(cluster, other))


SCENARIOS = {"signals": signals, "failures": failures, "host-network": restart_and_retry, "pod-network": restart_and_retry}


def run_inside(scenario: str, binary: Path, python: str) -> int:
    volume = Volume(Path.cwd() / "volume")
    has_pod_network = scenario == "pod-network"
    cluster = Cluster(binary, 1 if has_pod_network else RANKS, has_pod_network, SHORT_TOLERATION if scenario == "failures" else ())
    try:
        problems = SCENARIOS[scenario](cluster, volume, python)
        require(not problems, "; ".join(problems))
    except Exception as error:
        print(error if isinstance(error, Failure) else traceback.format_exc())
        print(volume.diagnostics())
        print(cluster.diagnostics())
        return 1
    print("the results equal those of the undisturbed run")
    return 0


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--python", metavar="PATH", required=True, help="a Python that has PyTorch, such as the one from torch.sh")
    parser.add_argument("--binary", metavar="PATH", help="the raftsman executable (default: the one in PATH)")
    parser.add_argument("--keep", action="store_true", help="keep the directory with the logs of the server and agents")
    parser.add_argument("--inside", action="store_true", help=argparse.SUPPRESS)
    parser.add_argument("scenarios", metavar="SCENARIO", nargs="*", help="default: all")
    arguments = parser.parse_args()
    if unknown := set(arguments.scenarios) - set(SCENARIOS):
        parser.error(f"unknown scenario {min(unknown)}; choose from {', '.join(SCENARIOS)}")
    binary = isolation.find_binary(arguments.binary)
    if arguments.inside:
        isolation.require_isolated()
        return run_inside(arguments.scenarios[0], binary, arguments.python)
    python = shutil.which(arguments.python)
    if not python or subprocess.run([python, "-c", "import torch.distributed"]).returncode != 0:
        sys.exit(f"needed: a Python that has PyTorch, which {arguments.python!r} is not")

    isolation.exit_on_signals()
    # A virtual environment works only through its symlink, so the path is not resolved.
    flags = [f"--binary={binary}", f"--python={os.path.abspath(python)}"]
    passed = []
    for scenario in arguments.scenarios or SCENARIOS:
        outcome = isolation.run(__file__, [*flags, scenario], TIMEOUT, arguments.keep)
        print(f"{outcome.output}{'ok' if outcome.passed else 'FAILED'} {scenario}", flush=True)
        passed.append(outcome.passed)
    return 0 if all(passed) else 1


if __name__ == "__main__":
    sys.exit(main())
