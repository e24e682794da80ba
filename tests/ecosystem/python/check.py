"""The official Python client watches, execs, forwards a port and deletes. kr8s forwards a port without a subprotocol."""

import os
import socket
import sys
import urllib.request

from kr8s.objects import Pod
from kubernetes import client, config, stream, watch

namespace = os.environ["NAMESPACE"]
config.load_kube_config()
core = client.CoreV1Api()

with socket.create_server(("127.0.0.1", 0)) as free:
    port = free.getsockname()[1]
container = {
    "name": "main",
    "image": "host",
    "command": [sys.executable, "-m", "http.server", "--bind=127.0.0.1", str(port)],
    "workingDir": "/scratch",
    "volumeMounts": [{"name": "scratch", "mountPath": "/scratch"}],
    "readinessProbe": {"tcpSocket": {"host": "127.0.0.1", "port": port}, "periodSeconds": 1},
}
spec = {"terminationGracePeriodSeconds": 0, "containers": [container], "volumes": [{"name": "scratch", "emptyDir": {}}]}
core.create_namespaced_pod(namespace, {"metadata": {"name": "web"}, "spec": spec})
events = watch.Watch().stream(core.list_namespaced_pod, namespace, timeout_seconds=120)
assert any(status.ready for event in events for status in event["object"].status.container_statuses or [])

text = "0123456789" * 300_000
command = ["sh", "-c", "cat > part && mv part upload"]
connect = client.CoreV1Api().connect_get_namespaced_pod_exec
upload = stream.stream(connect, "web", namespace, command=command, stdin=True, stdout=True, _preload_content=False)
upload.write_stdin(text)
upload.close()
command = ["timeout", "120", "sh", "-c", "until [ -e upload ]; do sleep 0.1; done; wc -c < upload"]
assert stream.stream(connect, "web", namespace, command=command, stdout=True) == f"{len(text)}\n"

connect = client.CoreV1Api().connect_get_namespaced_pod_portforward
forwarded = stream.portforward(connect, "web", namespace, ports=str(port)).socket(port)
forwarded.sendall(b"HEAD /upload HTTP/1.0\r\n\r\n")
assert forwarded.recv(100).startswith(b"HTTP/1.0 200")

with Pod.get("web", namespace=namespace).portforward(port, local_port="auto") as local_port:
    assert urllib.request.urlopen(f"http://127.0.0.1:{local_port}/upload", timeout=120).read() == text.encode()
assert "GET /upload" in core.read_namespaced_pod_log("web", namespace)

assert core.delete_namespaced_pod("web", namespace).metadata.name == "web"
kinds: dict[str, dict[str, object]] = {
    "service": {"spec": {"clusterIP": "None"}},
    "service_account": {},
    "pod_template": {"template": {"spec": spec}},
}
for kind, fields in kinds.items():
    created = getattr(core, f"create_namespaced_{kind}")(namespace, {"metadata": {"name": "gone"}, **fields})
    assert getattr(core, f"delete_namespaced_{kind}")("gone", namespace).metadata.uid == created.metadata.uid
