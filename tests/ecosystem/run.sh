#!/usr/bin/env bash
# Runs unmodified Kubernetes tools against a `raftsman dev` cluster on loopback, and checks their results.
#   run.sh DIR_WITH_BINARIES [TOOL...]
# A tool is a directory here with a check.sh or a check.py. That runs in an empty directory, with these variables:
#   NAMESPACE               an empty namespace
#   KUBECONFIG              the admin's kubeconfig; if the tool has an rbac.yaml, that of its ServiceAccount, named like the namespace
#   API, DATA               the API server's HOST:PORT, and the cluster's data directory
#   SOURCE, PREFIX          the tool's directory here, and where install.sh has put the tool; PREFIX/bin is on PATH
#   PROTO                   the protobuf definitions
# Every image is this host's root directory, so nothing is pulled and Pods find the tools under the same paths.
set -euo pipefail
binaries=$(realpath "${1:?usage: run.sh DIR_WITH_BINARIES [TOOL...]}")
shift
cd "$(dirname "$0")/../.."
# shellcheck source=scripts/env.sh
. scripts/env.sh

ALL=(python in_cluster grpc_python grpc_node helm fabric8 ansible dagster airflow spark helm3 spark_cluster)
# These get a second cluster, with the Pod network, in a network namespace of its own. That needs root.
ON_POD_NETWORK=(helm3 spark_cluster)
tools=("${@:-${ALL[@]}}")

fail() {
  echo "run.sh: $*" >&2
  exit 1
}

for tool in "${tools[@]}"; do
  [[ " ${ALL[*]} " == *" $tool "* ]] || fail "unknown tool $tool; choose from: ${ALL[*]}"
done
[ -x "$binaries/raftsman" ] || fail "$binaries/raftsman is missing; run make test-ecosystem"
python3 -c 'import sys; sys.exit(sys.version_info < (3, 11))' || fail "Python 3.11 or newer is needed"
scripts/needs.sh ecosystem
scripts/peers.sh kubectl
for tool in "${tools[@]}"; do
  tests/ecosystem/install.sh "$tool" >/dev/null
done

on_host=() isolated=() code=0
for tool in "${tools[@]}"; do
  if [[ " ${ON_POD_NETWORK[*]} " == *" $tool "* ]]; then isolated+=("$tool"); else on_host+=("$tool"); fi
done
[ ${#on_host[@]} = 0 ] || tests/ecosystem/cluster.sh "$binaries" false "${on_host[@]}" || code=1
[ ${#isolated[@]} = 0 ] || scripts/netns.sh tests/ecosystem/cluster.sh "$binaries" true "${isolated[@]}" || code=1
exit "$code"
