"""Dagster Pipes gets every message that a Pod writes to its log, also when they are written at once."""

import os
import sys

import dagster
from dagster_k8s import PipesK8sClient

PROGRAM = """
from dagster_pipes import open_dagster_pipes
with open_dagster_pipes() as pipes:
    for number in range(50):
        pipes.report_custom_message(number)
    pipes.report_asset_materialization(metadata={"rows": pipes.get_extra("rows")})
"""


@dagster.asset
def table(context: dagster.AssetExecutionContext) -> dagster.MaterializeResult:
    client = PipesK8sClient(poll_interval=0.5, load_incluster_config=False, kubeconfig_file=os.environ["KUBECONFIG"])
    command = [sys.executable, "-c", PROGRAM]
    run = client.run(
        context=context, namespace=os.environ["NAMESPACE"], image="host", command=command, extras={"rows": 7}
    )
    assert list(run.get_custom_messages()) == list(range(50)), run.get_custom_messages()
    return run.get_materialize_result()


for _ in range(3):
    [materialization] = dagster.materialize([table]).asset_materializations_for_node("table")
    assert materialization.metadata["rows"].value == 7, materialization
