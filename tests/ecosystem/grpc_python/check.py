"""Generated Python stubs on a channel with default limits."""

import json
import os
from pathlib import Path
from typing import Any

import grpc
from raftsman.v1 import (
    config_map_pb2,
    config_map_pb2_grpc,
    job_pb2,
    job_pb2_grpc,
    manifest_pb2,
    manifest_pb2_grpc,
    request_pb2,
)

namespace, data = os.environ["NAMESPACE"], Path(os.environ["DATA"])
tls = grpc.ssl_channel_credentials((data / "pki/ca.crt").read_bytes())
token = grpc.access_token_call_credentials((data / "admin.token").read_text().strip())
channel = grpc.secure_channel(os.environ["API"], grpc.composite_channel_credentials(tls, token))
jobs = job_pb2_grpc.JobServiceStub(channel)


def job(name: str, script: str, env: list[Any] | None = None, **pod: Any) -> dict[str, Any]:
    container = {"name": "main", "image": "host", "command": ["sh", "-c", script], "env": env or []}
    template = {"spec": {"restartPolicy": "Never", "containers": [container], **pod}}
    return {"metadata": {"name": name, "namespace": namespace}, "spec": {"backoffLimit": 0, "template": template}}


def create_and_watch() -> None:
    created = jobs.Create(job_pb2.JobCreateRequest(job=job("typed", "true")))
    request = request_pb2.WatchRequest(namespace=namespace, resource_version=created.metadata.resourceVersion)
    assert any(event.job.status.succeeded == 1 for message in jobs.Watch(request) for event in message.events)


def warning() -> None:
    volumes = [{"name": "shared", "volumeSource": {"csi": {"driver": "files.example"}}}]
    _, call = jobs.Create.with_call(job_pb2.JobCreateRequest(job=job("csi", "true", volumes=volumes), dry_run=["All"]))
    assert any(key == "warning" and "volumes[shared]" in value for key, value in call.initial_metadata()), call.initial_metadata()


def long_refusal() -> None:
    reference = {"secretKeyRef": {"localObjectReference": {"name": "Not_Valid"}, "key": "key"}}
    env = [{"name": f"V{number}", "valueFrom": reference} for number in range(200)]
    error = jobs.Create.future(job_pb2.JobCreateRequest(job=job("invalid", "true", env))).exception()
    assert error.code() == grpc.StatusCode.INVALID_ARGUMENT and "Not_Valid" in error.details(), error


def large_watch() -> None:
    maps = config_map_pb2_grpc.ConfigMapServiceStub(channel)
    missing = {f"large-{number}" for number in range(12)}
    for name in missing:
        config_map = {"metadata": {"name": name, "namespace": namespace}, "data": {"text": "x" * 500_000}}
        maps.Create(config_map_pb2.ConfigMapCreateRequest(config_map=config_map))
    for message in maps.Watch(request_pb2.WatchRequest(namespace=namespace)):
        missing -= {event.config_map.metadata.name for event in message.events}
        if not missing:
            break
    assert not missing, missing


def apply_and_follow() -> None:
    documents = [
        {"apiVersion": "batch/v1", "kind": "Job", **job(*args)} for args in [("good", "true"), ("bad", "false")]
    ]
    request = manifest_pb2.ApplyRequest(manifest="\n---\n".join(map(json.dumps, documents)))
    results = [(result.name, result.action) for result in manifest_pb2_grpc.ManifestServiceStub(channel).Apply(request)]
    assert results == [("good", "created"), ("bad", "created")], results
    assert list(jobs.Follow(job_pb2.JobFollowRequest(namespace=namespace, name="good")))[-1].state == "Complete"
    try:
        list(jobs.Follow(job_pb2.JobFollowRequest(namespace=namespace, name="bad")))
    except grpc.RpcError as error:
        assert error.code() == grpc.StatusCode.FAILED_PRECONDITION, error
    else:
        raise AssertionError("following a failed Job has ended with OK")


for check in [create_and_watch, warning, long_refusal, large_watch, apply_and_follow]:
    check()
