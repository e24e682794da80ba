"""A small deterministic training with DistributedDataParallel. `torchrun ddp.py EPOCHS [GATE...]`.

Only rank 0 saves. By default it does so on SIGUSR1, and sends what it has loaded to its peer. With SAVE_EVERY, it saves periodically,
no rank handles a signal, and each rank loads the file itself.
"""

import os
import signal
import sys
from pathlib import Path

import torch
import torch.distributed as distributed
from torch.nn.parallel import DistributedDataParallel
from volume import FAIL, MOUNT, Attempt

CHECKPOINT = Path("state/checkpoint.pt")
RESULTS = Path("results")
BATCHES = 5


def train_epoch(model: torch.nn.Module, optimizer: torch.optim.Optimizer, seed: int) -> float:
    """Returns the mean loss of all ranks. The seed selects the data and the dropout."""
    torch.manual_seed(seed)
    total = torch.zeros(1)
    for _ in range(BATCHES):
        inputs = torch.randn(32, 8)
        loss = torch.nn.functional.mse_loss(model(inputs), inputs.sin().sum(dim=1, keepdim=True))
        optimizer.zero_grad()
        loss.backward()
        optimizer.step()
        total += loss.detach()
    distributed.all_reduce(total)
    return total.item() / BATCHES / distributed.get_world_size()


def write_weights(network: torch.nn.Module, path: Path) -> None:
    """Writes the exact values as text, so that the bytes depend on nothing else."""
    lines = (f"{name} {' '.join(map(float.hex, tensor.flatten().tolist()))}\n" for name, tensor in network.state_dict().items())
    path.write_text("".join(lines))


def main(epochs: int, *gates: int) -> None:
    signals = []
    save_every = int(os.environ.get("SAVE_EVERY", "0"))
    if not save_every:
        signal.signal(signal.SIGUSR1, lambda number, _frame: signals.append(number))
    rank = int(os.environ["RANK"])
    attempt = Attempt(Path(MOUNT), rank)
    torch.set_num_threads(1)
    torch.use_deterministic_algorithms(True)
    distributed.init_process_group("gloo")

    torch.manual_seed(0)
    network = torch.nn.Sequential(torch.nn.Linear(8, 32), torch.nn.Tanh(), torch.nn.Dropout(0.1), torch.nn.Linear(32, 1))
    optimizer = torch.optim.Adam(network.parameters(), lr=0.01)
    saved = [torch.load(CHECKPOINT) if CHECKPOINT.exists() else None]
    if not save_every:
        distributed.broadcast_object_list(saved)
    done = 0
    if checkpoint := saved[0]:
        network.load_state_dict(checkpoint["model"])
        optimizer.load_state_dict(checkpoint["optimizer"])
        done = checkpoint["epoch"]
    attempt.log("start", done)
    model = DistributedDataParallel(network)

    def save(epoch: int) -> None:
        if rank == 0:
            new = CHECKPOINT.with_suffix(".new")
            torch.save({"model": network.state_dict(), "optimizer": optimizer.state_dict(), "epoch": epoch}, new)
            new.replace(CHECKPOINT)
            (CHECKPOINT.parent / "epoch").write_text(str(epoch))
            attempt.log("save", epoch)

    for epoch in range(done + 1, epochs + 1):
        loss = train_epoch(model, optimizer, seed=epoch * 100 + rank)
        with (RESULTS / "metrics.csv").open("a") as metrics:
            metrics.write(f"{epoch},{loss!r}\n")
        attempt.log("step", epoch)
        if save_every and epoch % save_every == 0:
            save(epoch)
        if epoch not in gates:
            continue
        order = attempt.wait_at_gate(epoch, lambda: bool(signals))
        if order == FAIL:
            raise RuntimeError("the planned failure")
        if order is None:
            attempt.log("signal", epoch)
            save(epoch)
            # The other rank may be gone, so the process group cannot be shut down in order.
            os._exit(0)
    write_weights(network, RESULTS / "weights.txt")
    distributed.barrier()
    distributed.destroy_process_group()


if __name__ == "__main__":
    main(*map(int, sys.argv[1:]))
