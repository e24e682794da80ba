"""The client's decisions for warm workers, against a model of the workers and their connections."""

import marshal
import random
from collections import Counter

import pytest
from raftsman import _dispatch
from raftsman._dispatch import LOST, Blob, Call, Dispatcher, Failure, Worker
from raftsman._task import frames

OOM = Failure("OOMKilled", "it ran out of memory")


class Ticket:
    def __init__(self, name):
        self.name, self.is_cancelled = name, False

    def begin(self, job, index):
        return not self.is_cancelled

    def requeue(self):
        pass


class Node:
    """A worker as the protocol defines it. Bytes in transit are lost with the session."""

    def __init__(self, world, index):
        self.world, self.worker, self.pods, self.memory = world, Worker("job", index), 0, 64
        world.dispatcher.workers.append(self.worker)
        self.start()

    def start(self):
        self.pods += 1
        self.waiting, self.outcomes, self.blobs, self.ran, self.received = [], {}, set(), [], Counter()
        self.connect()

    def connect(self):
        self.world.dispatcher.open(self.worker, f"pod-{self.pods}")
        self.decoder, self.inbound, self.function = frames.Decoder(), b"", None
        held = [*self.outcomes, *(number for number, _ in self.waiting)]
        self.outbound = frames.encode(frames.HELLO, 0, marshal.dumps((held, self.blobs, self.memory)))
        self.outbound += b"".join(self.outcomes.values())

    def die(self, failure):
        self.world.dispatcher.lose(self.worker, failure)
        self.start()

    def carry(self, limit=None):
        data, self.outbound = self.outbound[:limit], self.outbound[limit:] if limit else b""
        self.world.dispatcher.receive(self.worker, data)
        self.world.dispatcher.dispatch()
        self.inbound += b"".join(self.worker.output)
        self.worker.output.clear()
        data, self.inbound = self.inbound[:limit], self.inbound[limit:] if limit else b""
        for kind, number, _, body in self.decoder.feed(data):
            self.received[kind] += 1
            if kind == frames.FUNCTION:
                self.function = body
            elif kind == frames.CALL:
                call = self.world.calls[body]
                assert self.function == call.function and {blob.digest for blob in call.blobs} <= self.blobs
                self.waiting.append((number, body))
            elif kind == frames.ACKNOWLEDGE:
                self.outcomes.pop(number, None)
            elif kind == frames.BLOB:
                self.blobs.add(body.decode())
            elif kind == frames.DROP:
                self.blobs.discard(body.decode())

    def run(self, kind=frames.RETURNED, seconds=0.001):
        if self.waiting:
            number, name = self.waiting.pop(0)
            if kind != frames.RELEASED:
                assert {blob.digest for blob in self.world.calls[name].blobs} <= self.blobs
                self.ran.append(name)
                self.world.runs[name] += 1
            self.outcomes[number] = frames.header(kind, number, len(name), seconds) + name
            self.outbound += self.outcomes[number]


class World:
    def __init__(self, workers, **options):
        self.dispatcher = Dispatcher(self.settle, **options)
        self.calls, self.settled, self.runs = {}, {}, Counter()
        self.nodes = [Node(self, index) for index in range(workers)]

    def settle(self, call, worker, outcome):
        assert call.arguments not in self.settled
        self.settled[call.arguments] = outcome

    def submit(self, name, function=b"f", blobs=(), retries=0):
        self.calls[name] = Call(Ticket(name), frames.CALL, function, name, tuple(blobs), retries)
        self.dispatcher.queue.append(self.calls[name])

    def carry(self):
        for node in self.nodes * 2:
            node.carry()

    def finish(self):
        for _ in range(len(self.calls) + 1):
            self.carry()
            for node in self.nodes:
                node.run()
        self.carry()


@pytest.mark.parametrize("seed", range(100))
def test_only_the_calls_of_a_lost_pod_run_again(seed, monkeypatch):
    monkeypatch.setattr(_dispatch, "BLOB_BYTES_MAX", 100)
    rng, world, lost = random.Random(seed), World(3), Counter()
    blobs = [Blob(f"digest-{number}", bytes(40)) for number in range(5)]
    for step in range(600):
        node, draw = rng.choice(world.nodes), rng.random()
        if draw < 0.15:
            world.submit(b"%d" % step, rng.choice([b"f", b"f", b"f", b"g"]), rng.sample(blobs, rng.choice([0, 0, 1, 3])))
        elif draw < 0.65:
            node.carry(rng.choice([1, 30, 100, None]))
        elif draw < 0.9:
            node.run(rng.choice([frames.RETURNED] * 5 + [frames.RELEASED]))
        elif draw < 0.99:
            node.connect()
        else:
            lost.update(node.ran)
            node.die(Failure(LOST, "drained"))
    world.finish()
    assert world.settled == {name: (frames.RETURNED, name) for name in world.calls}
    assert all(runs <= 1 + lost[name] for name, runs in world.runs.items())
    assert not any(node.outcomes for node in world.nodes)


@pytest.mark.parametrize(("seconds", "expected"), [(1.0, 1), (0.01, 6), (0.0, _dispatch.AHEAD_CALLS_MAX)])
def test_a_worker_gets_calls_ahead_only_while_they_are_short(seconds, expected):
    world = World(1)
    for number in range(1000):
        world.submit(b"%d" % number)
    world.carry()
    assert len(world.nodes[0].waiting) == 1
    world.nodes[0].run(seconds=seconds)
    world.carry()
    assert len(world.nodes[0].waiting) == expected


def test_single_calls_stay_on_one_worker_so_that_the_others_can_end():
    world = World(3)
    for name in (b"a", b"b", b"c"):
        world.submit(name, blobs=[Blob("same", bytes(10))])
        world.finish()
    assert sorted(len(node.ran) for node in world.nodes) == [0, 0, 3]
    assert sum(node.received[frames.BLOB] for node in world.nodes) == 1


def test_a_cancelled_call_never_runs():
    world = World(1)
    world.submit(b"a")
    world.submit(b"b")
    world.calls[b"a"].ticket.is_cancelled = True
    world.finish()
    assert list(world.runs) == list(world.settled) == [b"b"]


def test_a_kill_fails_only_the_call_that_is_killed_again_alone():
    world = World(1)
    (node,) = world.nodes
    for name in (b"first", b"hungry", b"a", b"b"):
        world.submit(name)
    for _ in range(10):
        world.carry()
        if node.waiting and node.waiting[0][1] == b"hungry":
            node.die(OOM)
        else:
            node.run()
    assert world.settled == {b"hungry": OOM} | {name: (frames.RETURNED, name) for name in (b"first", b"a", b"b")}
    assert node.pods == 3


def test_a_kill_after_which_the_worker_grows_does_not_count():
    world = World(2, grows_memory=True)
    world.carry()
    world.submit(b"hungry")
    world.carry()
    (node,) = (node for node in world.nodes if node.waiting)
    for _ in range(4):
        node.memory *= 2
        node.die(OOM)
        world.carry()
        assert node.waiting
    world.finish()
    assert world.settled == {b"hungry": (frames.RETURNED, b"hungry")}


def test_losses_use_no_retry_but_are_bounded():
    world = World(1)
    world.submit(b"a", retries=1)
    world.carry()
    world.nodes[0].run(frames.STOPPED)
    world.carry()
    world.nodes[0].run(frames.RAISED)
    while not world.settled:
        world.carry()
        world.nodes[0].die(Failure(LOST, "drained"))
    assert world.settled[b"a"] == Failure(LOST, "it has lost its worker 11 times, the last because drained")
