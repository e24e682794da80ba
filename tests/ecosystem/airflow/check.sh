#!/usr/bin/env bash
# KubernetesPodOperator runs Pods, shows their logs, reports their results and deletes them.
set -euxo pipefail
export AIRFLOW_HOME=$PWD AIRFLOW__CORE__LOAD_EXAMPLES=false AIRFLOW__CORE__DAGBAG_IMPORT_TIMEOUT=600
mkdir dags
cp "$SOURCE/dag.py" dags
airflow db migrate

airflow dags test succeeds 2>&1 | tee succeeds.log
grep -q 'total=42' succeeds.log
# The operator logs some errors of the client library and succeeds anyway.
if grep Traceback succeeds.log; then exit 1; fi

if airflow dags test fails 2>&1 | tee fails.log; then exit 1; fi
grep -q 'problem=4' fails.log
grep -q 'returned a failure' fails.log
kubectl -n "$NAMESPACE" wait --for=delete pods --all --timeout=120s
