#!/usr/bin/env bash
# Applies a manifest that grants permissions to a ServiceAccount, and writes a kubeconfig with that account's token.
#   account.sh MANIFEST ACCOUNT KUBECONFIG_TO_WRITE
set -euo pipefail
kubectl --namespace "$NAMESPACE" apply --filename "$1"
token=$(kubectl --namespace "$NAMESPACE" create token "$2")
export KUBECONFIG=$3
kubectl config set-cluster raftsman --server "https://$API" --certificate-authority "$DATA/pki/ca.crt" --embed-certs
kubectl config set-credentials "$2" --token "$token"
kubectl config set-context "$2" --cluster raftsman --user "$2" --namespace "$NAMESPACE"
kubectl config use-context "$2"
[ "$(kubectl auth can-i list pods --namespace default)" = no ]
