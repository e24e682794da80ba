#!/usr/bin/env bash
# Helm 3's --wait needs a cluster IP for each Service, and each claim to be bound. The chart's Job reads a file of the claim through
# the Service, and uses the Role.
set -euxo pipefail
helm install store "$SOURCE/chart" --wait --wait-for-jobs
[ "$(kubectl get persistentvolumeclaim store -o 'jsonpath={.status.phase}')" = Bound ]
[ "$(kubectl logs job/store)" = $'stored\n200' ]
helm uninstall store --wait
left=$(kubectl get pods,jobs,services,persistentvolumeclaims,roles -o name)
[[ $left != *store* ]]
