#!/usr/bin/env bash
# A Pod runs Jobs with the official Python client and the token of its ServiceAccount.
set -euxo pipefail
kubectl create -f - <<END
apiVersion: batch/v1
kind: Job
metadata: {name: launcher}
spec:
  backoffLimit: 0
  template:
    spec:
      restartPolicy: Never
      serviceAccountName: in-cluster
      containers: [{name: main, image: host, command: ["$PREFIX/bin/python", "$SOURCE/launcher.py"]}]
END
until [[ $(kubectl get job launcher -o 'jsonpath={.status.conditions[*].type}') =~ Complete|Failed ]]; do sleep 1; done
kubectl logs job/launcher | tee log
[ "$(cat log)" = $'0\n1\n4\nforbidden' ]
