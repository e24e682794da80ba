#!/usr/bin/env bash
# Stands in for the entry point of Spark's image, which PyPI's package lacks.
set -euo pipefail
if [ "$1" = executor ]; then exec "$(dirname "$0")/../spark/executor.sh"; fi
exec "$SPARK_HOME/bin/spark-submit" --conf "spark.driver.bindAddress=$SPARK_DRIVER_BIND_ADDRESS" --deploy-mode client "${@:2}"
