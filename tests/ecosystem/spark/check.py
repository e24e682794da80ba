"""Spark in client mode computes a shuffle on an executor Pod, and removes that Pod when it stops."""

import json
import os
import shutil
import socket
import subprocess
import sys
from pathlib import Path

import pyspark

namespace = os.environ["NAMESPACE"]
container = {"name": "executor", "command": [str(Path(__file__).with_name("executor.sh"))]}
Path("executor.json").write_text(json.dumps({"apiVersion": "v1", "kind": "Pod", "spec": {"containers": [container]}}))
os.environ["PYSPARK_PYTHON"] = sys.executable
settings = {
    "spark.master": f"k8s://https://{os.environ['API']}",
    "spark.app.name": "check",
    "spark.ui.enabled": "false",
    "spark.driver.host": "127.0.0.1",
    "spark.driver.extraJavaOptions": "-XX:TieredStopAtLevel=1",
    "spark.executor.instances": "1",
    "spark.executor.memory": "512m",
    "spark.executor.extraJavaOptions": "-XX:TieredStopAtLevel=1",
    "spark.executorEnv.JAVA": str(shutil.which("java")),
    "spark.executorEnv.SPARK_HOME": str(Path(pyspark.__file__).parent),
    "spark.kubernetes.namespace": namespace,
    "spark.kubernetes.container.image": "host",
    "spark.kubernetes.executor.podTemplateFile": "executor.json",
    "spark.kubernetes.executor.request.cores": "100m",
}

with pyspark.SparkContext(conf=pyspark.SparkConf().setAll(list(settings.items()))) as spark:
    numbers = spark.parallelize(range(1000), 2)
    sums = numbers.map(lambda number: (number % 3, number)).reduceByKey(lambda a, b: a + b).collectAsMap()
    hosts = set(numbers.map(lambda _: socket.gethostname()).collect())

assert sums == {rest: sum(range(rest, 1000, 3)) for rest in range(3)}, sums
assert all(host.startswith("check-") and "-exec-" in host for host in hosts), hosts
subprocess.run(["kubectl", "-n", namespace, "wait", "--for=delete", "pod", *hosts, "--timeout=120s"], check=True)
