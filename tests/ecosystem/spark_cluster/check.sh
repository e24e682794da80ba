#!/usr/bin/env bash
# Spark in cluster mode. The driver Pod reaches the API at kubernetes.default.svc. This version's executors connect to the driver's
# address by default; useDriverPodIP=false has them use its headless Service, so that this is tested too.
set -euxo pipefail
SPARK_HOME=$(python -c 'import os, pyspark; print(os.path.dirname(pyspark.__file__))')
cat >pod.yaml <<END
apiVersion: v1
kind: Pod
spec:
  containers:
    - name: spark
      command: ["$SOURCE/entrypoint.sh"]
      env:
        - {name: SPARK_HOME, value: "$SPARK_HOME"}
        - {name: JAVA, value: "$(command -v java)"}
        - {name: JAVA_TOOL_OPTIONS, value: "-XX:TieredStopAtLevel=1"}
END
spark-submit --master "k8s://https://$API" --deploy-mode cluster --name check \
  --conf "spark.kubernetes.namespace=$NAMESPACE" \
  --conf "spark.kubernetes.authenticate.driver.serviceAccountName=$NAMESPACE" \
  --conf spark.kubernetes.container.image=host \
  --conf spark.kubernetes.driver.podTemplateFile=pod.yaml --conf spark.kubernetes.executor.podTemplateFile=pod.yaml \
  --conf spark.kubernetes.driver.request.cores=100m --conf spark.kubernetes.executor.request.cores=100m \
  --conf spark.driver.memory=512m --conf spark.executor.memory=512m --conf spark.executor.instances=1 \
  --conf spark.kubernetes.executor.useDriverPodIP=false \
  --conf "spark.pyspark.python=$PREFIX/bin/python" \
  "local://$SOURCE/application.py"

kubectl logs --selector spark-role=driver --tail -1 | tee log
grep -Fx 'result: [(0, 166833), (1, 166167), (2, 166500)]' log
grep -x "driver: check-.*-driver-svc\.$NAMESPACE\.svc" log
kubectl wait pods --selector spark-role=driver --for 'jsonpath={.status.phase}=Succeeded' --timeout 120s
kubectl wait pods --selector spark-role=executor --for delete --timeout 120s
