"""Runs the gRPC guide's code as a tenant, on the three servers that manual/grpc_client.rs starts.

The tests run in order, and the last two each kill a server.
"""

import importlib
import json
import os
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import grpc
import grpc_guide
import pytest

PIDS = dict(pair.split("=") for pair in os.environ["TEST_SERVER_PIDS"].split())
VARIABLES = ["D", "API", "TOKEN", "NAMESPACE"]
killed: set[int] = set()


def admin(*args: str) -> str:
    return subprocess.check_output([os.environ["RAFTSMAN_EXECUTABLE"], *args], text=True)


@pytest.fixture(scope="module", autouse=True)
def tenant(tmp_path_factory: pytest.TempPathFactory) -> Iterator[None]:
    directory = tmp_path_factory.mktemp("tenant")
    with pytest.MonkeyPatch.context() as patch:
        patch.chdir(directory)
        patch.setenv("XDG_CACHE_HOME", str(directory / "cache"))
        patch.setenv("PATH", str(Path(os.environ["TEST_GRPCURL"]).parent), prepend=":")
        while admin("member", "list").count("follower") < 2:
            time.sleep(0.5)
        admin("user", "add", "alice", "--namespace", "team-a", "--role", "edit")
        values = grpc_guide.bash([*grpc_guide.commands("### As a tenant"), f"printenv {' '.join(VARIABLES)}"], directory)
        for name, value in zip(VARIABLES, values.splitlines(), strict=True):
            patch.setenv(name, value)
        assert sorted(os.environ["API"].split(",")) == sorted(PIDS)
        grpc_guide.generate_stubs(directory)
        Path("client.py").write_text(grpc_guide.blocks("python")[0])
        patch.syspath_prepend(directory)
        # conftest.py has imported the package before the stubs existed.
        importlib.reload(sys.modules["raftsman"])
        yield


@pytest.fixture
def client() -> Any:
    """The guide's program as a module, with new channels."""
    sys.modules.pop("client", None)
    return importlib.import_module("client")


def manifest(name: str, command: str = "true", suspend: bool = True, step: int = 0) -> str:
    pod = {"restartPolicy": "Never", "containers": [{"name": "main", "image": "host", "command": [command]}]}
    metadata = {"name": name, "labels": {"step": str(step)}}
    spec = {"suspend": suspend, "backoffLimit": 0, "template": {"spec": pod}}
    return json.dumps({"apiVersion": "batch/v1", "kind": "Job", "metadata": metadata, "spec": spec})


class Program:
    """`python client.py`, with stdout and stderr in one stream."""

    def __init__(self) -> None:
        command = [sys.executable, "client.py"]
        self.process = subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)
        self.output = ""

    def read_until(self, text: str) -> None:
        assert self.process.stdout
        for line in self.process.stdout:
            self.output += line
            if text in line:
                return
        pytest.fail(f"{text!r} is not in the output:\n{self.output}")


@contextmanager
def running(job: str) -> Iterator[Program]:
    Path("job.yaml").write_text(job)
    program = Program()
    with program.process:
        try:
            yield program
        finally:
            program.process.kill()


def server_pid(index: int) -> int:
    servers = os.environ["API"].split(",")
    return int(PIDS[servers[index % len(servers)]])


def kill(pid: int) -> None:
    if pid not in killed:
        os.kill(pid, signal.SIGKILL)
        killed.add(pid)


@contextmanager
def frozen(pid: int) -> Iterator[None]:
    os.kill(pid, signal.SIGSTOP)
    try:
        yield
    finally:
        os.kill(pid, signal.SIGCONT)


class Unavailable(grpc.RpcError):
    def code(self) -> grpc.StatusCode:
        return grpc.StatusCode.UNAVAILABLE


def intercept(patch: pytest.MonkeyPatch, stub: Any, method: str, calls: list[Callable[..., Any]]) -> None:
    """Replaces the next calls of a method. Each replacement gets the real method and the request."""
    initialize = stub.__init__

    def replace(self: Any, channel: grpc.Channel) -> None:
        initialize(self, channel)
        real = getattr(self, method)

        def call(request: Any, **options: Any) -> Any:
            return calls.pop(0)(real, request) if calls else real(request, **options)

        setattr(self, method, call)

    patch.setattr(stub, "__init__", replace)


def break_after_the_list(real: Any, request: Any) -> Iterator[Any]:
    for message in real(request):
        yield message
        if message.revision:
            raise Unavailable


def without_history(real: Any, request: Any) -> Any:
    """Gets the server's own response to a revision from before its start."""
    return real(type(request)(namespace=request.namespace, resource_version="1"))


def delete(client: Any, name: str) -> None:
    request = client.request_pb2.DeleteRequest(namespace="team-a", name=name, options={"propagationPolicy": "Background"})
    list(client.with_failover(lambda channel: [client.job_pb2_grpc.JobServiceStub(channel).Delete(request)]))


def test_the_examples_work_in_the_tenants_namespace() -> None:
    output = grpc_guide.bash(grpc_guide.blocks("sh", after="### With grpcurl"), Path.cwd())
    for text in ['"namespace": "team-a"', "\nhello from gRPC\n", "DELETED hello-grpc", "ADDED hello-grpc"]:
        assert text in output
    with running(Path("job.yaml").read_text().replace('"30"', '"0"')) as program:
        program.read_until("Complete")
        assert program.process.wait() == 0


def test_a_failed_job_is_an_error() -> None:
    with running(manifest("failed", "false", suspend=False)) as program:
        program.read_until("FAILED_PRECONDITION")
        assert program.process.wait() == 1


def test_a_deleted_job_is_an_error(client: Any) -> None:
    with running(manifest("deleted")) as program:
        program.read_until("ADDED")
        delete(client, "deleted")
        program.read_until("DELETED")
        assert program.process.wait() == 1


def test_a_job_that_vanished_unseen_is_an_error_even_if_its_name_is_reused(client: Any) -> None:
    job = client.submit(manifest("reused"))
    delete(client, "reused")
    client.print_changes(job)
    with pytest.raises(grpc.RpcError):
        client.check_result(job)
    client.submit(manifest("reused"))
    client.print_changes(job)
    with pytest.raises(SystemExit, match="replaced"):
        client.check_result(job)


def test_the_retry_of_a_newer_job_is_not_taken_for_the_result(client: Any) -> None:
    job = client.submit(manifest("retried"))
    delete(client, "retried")
    client.print_changes(client.submit(manifest("retried", suspend=False)))
    admin("job", "retry", "retried", "--rerun", "--namespace", "team-a")
    with pytest.raises(SystemExit, match="replaced"):
        client.check_result(job)


def test_a_second_job_in_the_manifest_is_an_error(client: Any) -> None:
    with pytest.raises(SystemExit, match="has 2 Jobs"):
        client.submit(f"---\n{manifest('first')}\n---\n{manifest('second')}")


def test_a_skipped_job_is_explained(client: Any) -> None:
    client.submit(manifest("load", suspend=False))
    handler = json.loads(manifest("rollback", suspend=False))
    handler["spec"]["dependsOn"] = [{"name": "load", "condition": "Failed"}]
    with running(json.dumps(handler)) as program:
        program.read_until("was skipped")
        assert program.process.wait() == 0


def test_a_lost_response_creates_no_second_job(client: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    lost = []

    def lose_response(real: Any, request: Any) -> None:
        lost.extend(real(request))
        raise Unavailable

    intercept(monkeypatch, client.manifest_pb2_grpc.ManifestServiceStub, "Apply", [lose_response])
    assert client.submit(manifest("once")).uid == lost[0].uid
    with pytest.raises(SystemExit, match="generateName"):
        client.submit(manifest("twice").replace('"name": "twice"', '"generateName": "twice"'))


@pytest.mark.parametrize("is_removed", [False, True])
def test_a_repeated_apply_warns_if_a_ttl_may_have_removed_the_first_job(
    client: Any, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str], is_removed: bool
) -> None:
    name = f"ttl-{is_removed}".lower()

    def lose_response(real: Any, request: Any) -> None:
        list(real(request))
        if is_removed:
            delete(client, name)
        raise Unavailable

    intercept(monkeypatch, client.manifest_pb2_grpc.ManifestServiceStub, "Apply", [lose_response])
    client.submit(manifest(name).replace("backoffLimit", "ttlSecondsAfterFinished"))
    assert ("may run twice" in capsys.readouterr().err) == is_removed


@pytest.mark.parametrize(("servers", "expected"), [(2, "MODIFIED"), (3, "ADDED")])
def test_a_watch_starts_over_only_if_no_server_has_its_revision(
    client: Any, monkeypatch: pytest.MonkeyPatch, servers: int, expected: str
) -> None:
    name = f"expired-{servers}"
    client.submit(manifest(name))
    calls = [break_after_the_list, *[without_history] * servers]
    intercept(monkeypatch, client.job_pb2_grpc.JobServiceStub, "Watch", calls)
    batches = client.watch(f"metadata.name={name}")
    assert [event.type for event in next(batches)] == ["ADDED"]
    client.submit(manifest(name, step=1))
    assert next(batches)[0].type == expected
    assert not calls


def test_half_a_revision_is_not_delivered_twice(client: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    def break_within_a_revision(real: Any, request: Any) -> Iterator[Any]:
        message = next(message for message in real(request) if message.events[0].type == "ADDED")
        message.revision = int(request.resource_version)
        message.partial = True
        del message.events[1:]
        yield message
        raise Unavailable

    intercept(monkeypatch, client.job_pb2_grpc.JobServiceStub, "Watch", [break_after_the_list, break_within_a_revision])
    batches = client.watch("metadata.name=half")
    assert next(batches) == []
    client.submit(manifest("half"))
    delete(client, "half")
    types: list[str] = []
    while "DELETED" not in types:
        types += [event.type for event in next(batches)]
    assert types.count("ADDED") == 1


def test_the_server_accepts_pings_on_a_quiet_stream(client: Any) -> None:
    # A gRPC server with the usual policy closes the connection at the third such ping.
    options = [("grpc.keepalive_time_ms", 100), ("grpc.http2.max_pings_without_data", 0)]
    with grpc.secure_channel(os.environ["API"].split(",")[0], client.credentials, options) as channel:
        request = client.request_pb2.WatchRequest(namespace="team-a", field_selector="metadata.name=quiet")
        stream = client.job_pb2_grpc.JobServiceStub(channel).Watch(request)
        next(stream)
        time.sleep(5)
        client.submit(manifest("quiet"))
        assert next(stream).events[0].type == "ADDED"


def test_no_event_is_missed_through_a_frozen_and_a_killed_server(client: Any) -> None:
    def change(steps: range) -> str:
        return str([client.submit(manifest("survivor", step=step)) for step in steps][-1].resource_version)

    with running(manifest("survivor")) as program:

        def its_server() -> int:
            return server_pid(program.output.count("trying the next server"))

        program.read_until("ADDED")
        # The first of these submissions goes to the frozen server too.
        with frozen(its_server()):
            program.read_until(f"{change(range(1, 4))} MODIFIED")
        # The program is paused, so that these changes happen while it has no watch.
        with frozen(program.process.pid):
            kill(its_server())
            change(range(4, 7))
        client.submit(manifest("survivor", suspend=False))
        program.read_until("Complete")
        assert program.process.wait() == 0

    assert program.output.count("trying the next server") >= 2
    first, *seen = [int(line.split()[0]) for line in program.output.splitlines() if line[0].isdigit()]
    request = client.request_pb2.WatchRequest(
        namespace="team-a", field_selector="metadata.name=survivor", resource_version=str(first)
    )
    stored: list[int] = []
    for message in client.job_pb2_grpc.JobServiceStub(client.channels[0]).Watch(request):
        stored += [int(event.job.metadata.resourceVersion) for event in message.events]
        if message.revision >= seen[-1]:
            break
    assert len(seen) > 7
    assert seen == [revision for revision in stored if revision <= seen[-1]]


def test_the_client_gives_up_without_a_quorum(client: Any) -> None:
    channels = list(client.channels)
    batches = client.watch("metadata.name=none")
    next(batches)
    current = channels.index(client.channels[0])
    for other in (current + 1, current + 2):
        kill(server_pid(other))
    client.time = SimpleNamespace(sleep=lambda seconds: None)
    with pytest.raises(grpc.RpcError) as raised:
        next(batches)
    assert raised.value.code() == grpc.StatusCode.UNAVAILABLE
