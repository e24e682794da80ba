#!/usr/bin/env bash
# The life of a release that has a Role and a claim: install, upgrade, a failing hook, rollback, test and uninstall.
set -euxo pipefail
export HELM_NAMESPACE=$NAMESPACE
k() { kubectl --namespace "$NAMESPACE" "$@"; }
greeting() { k get configmap report -o 'jsonpath={.data.greeting}'; }

helm install report "$SOURCE/chart" --wait --wait-for-jobs
[ "$(k logs job/report-hello)" = hello ]
helm upgrade report "$SOURCE/chart" --wait --wait-for-jobs --set greeting=ahoy
[ "$(k logs job/report-ahoy)" = "hello ahoy" ]

if helm upgrade report "$SOURCE/chart" --set-string greeting=ahoy,migration=false 2>error; then exit 1; fi
grep 'pre-upgrade hooks failed' error
[ "$(greeting)" = ahoy ]

[ "$(k auth can-i get configmaps/report --as "system:serviceaccount:$NAMESPACE:report")" = yes ]
if helm upgrade report "$SOURCE/chart" --set greeting=ahoy,rule.group=,rule.resource=nodes 2>error; then exit 1; fi
grep 'is attempting to grant RBAC permissions not currently held' error

helm rollback report 1 --wait --wait-for-jobs
[ "$(greeting)" = hello ]
helm test report --logs >tested
grep 'tested hello' tested
helm uninstall report --wait
left=$(k get jobs,pvc,configmaps,serviceaccounts,secrets,roles,rolebindings -o name)
[[ $left != *report* ]]

helm create web
if helm install web ./web 2>error; then exit 1; fi
grep 'Raftsman runs batch work only' error
