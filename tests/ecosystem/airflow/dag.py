"""One Pod returns a value by XCom, the next one gets it, and a third one fails."""

import os
from typing import Any

from airflow.providers.cncf.kubernetes.operators.pod import KubernetesPodOperator
from airflow.sdk import DAG


def pod(name: str, script: str, **options: Any) -> Any:
    cluster = {"namespace": os.environ["NAMESPACE"], "in_cluster": False, "config_file": os.environ["KUBECONFIG"]}
    return KubernetesPodOperator(task_id=name, name=name, image="host", cmds=["sh", "-c", script], **cluster, **options)


with DAG("succeeds", schedule=None):
    produce = pod("produce", """echo '{"rows": 21}' > /airflow/xcom/return.json""", do_xcom_push=True)
    produce >> pod("consume", "echo total=$((2 * {{ ti.xcom_pull(task_ids='produce')['rows'] }}))")

with DAG("fails", schedule=None):
    pod("fail", "echo problem=$((2 + 2)); exit 4")
