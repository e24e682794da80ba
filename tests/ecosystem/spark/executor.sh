#!/usr/bin/env bash
# Starts an executor from the variables that the driver sets. In Spark's image the entry point does this; PyPI's package has none.
set -euo pipefail
options=()
for name in "${!SPARK_JAVA_OPT_@}"; do
  options+=("${!name}")
done
exec "$JAVA" "${options[@]}" "-Xmx$SPARK_EXECUTOR_MEMORY" -cp "$SPARK_HOME/jars/*" \
  org.apache.spark.scheduler.cluster.k8s.KubernetesExecutorBackend \
  --driver-url "$SPARK_DRIVER_URL" --app-id "$SPARK_APPLICATION_ID" --resourceProfileId "$SPARK_RESOURCE_PROFILE_ID" \
  --executor-id "$SPARK_EXECUTOR_ID" --cores "$SPARK_EXECUTOR_CORES" \
  --hostname "$SPARK_EXECUTOR_POD_IP" --podName "$SPARK_EXECUTOR_POD_NAME"
