"""Runs three Jobs from inside a Pod, prints their logs and deletes them."""

from pathlib import Path

from kubernetes import client, config, watch

config.load_incluster_config()
namespace = Path("/var/run/secrets/kubernetes.io/serviceaccount/namespace").read_text()
batch, core = client.BatchV1Api(), client.CoreV1Api()

for number in range(3):
    name = f"square-{number}"
    container = {"name": "main", "image": "host", "command": ["sh", "-c", f"echo $(({number} * {number}))"]}
    template = {"spec": {"restartPolicy": "Never", "containers": [container]}}
    batch.create_namespaced_job(namespace, {"metadata": {"name": name}, "spec": {"template": template}})
    changes = watch.Watch().stream(batch.list_namespaced_job, namespace, field_selector=f"metadata.name={name}")
    next(change for change in changes if change["object"].status.succeeded)
    [pod] = core.list_namespaced_pod(namespace, label_selector=f"job-name={name}").items
    print(core.read_namespaced_pod_log(pod.metadata.name, namespace, _preload_content=False).data.decode().strip())
    batch.delete_namespaced_job(name, namespace, propagation_policy="Background")

try:
    core.list_namespaced_secret(namespace)
except client.ApiException as error:
    assert error.status == 403, error
    print("forbidden")
