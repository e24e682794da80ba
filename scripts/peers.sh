#!/usr/bin/env bash
# Installs the real clients and servers that tests use into $RAFTSMAN_PEERS, unless they are there. Without names, all but
# kube-apiserver. `porcupine` is ours, the checker of tests/porcupine.
#   peers.sh [kubectl] [grpcurl] [etcd] [etcdctl] [benchmark] [porcupine] [nvidia-cdi-hook] [kube-apiserver]
#
# The go.mod files in tests/peers pin the versions. With micromamba, a peer comes from conda-forge if that has a matching version. Go
# builds the rest. If a peer cannot be installed, the others still are, and the script fails at the end.
set -euo pipefail
cd "$(dirname "$0")/.."
# shellcheck source=scripts/env.sh
. scripts/env.sh

mkdir -p "$RAFTSMAN_PEERS"
exec 9>"$RAFTSMAN_PEERS/.lock"
flock 9   # A concurrent run waits, and then finds everything installed.
scratch=$(mktemp -d)
trap 'rm -rf "$scratch"' EXIT
go=$PWD/scripts/go.sh
cd tests/peers
pins=$(sha256sum go.mod | cut -c1-16)

pinned() { awk -v module="$1" '$1 == module && $2 ~ /^v/ { print substr($2, 2) }' go.mod; }
kubernetes=$(pinned k8s.io/kubernetes) grpcurl=$(pinned github.com/fullstorydev/grpcurl) etcd=$(pinned go.etcd.io/etcd/server/v3)
minor=$(echo "$kubernetes" | cut -d. -f2)
export CGO_ENABLED=0
ldflags="-s -w"
for package in k8s.io/component-base/version k8s.io/client-go/pkg/version; do
  ldflags="$ldflags -X $package.gitVersion=v$kubernetes -X $package.gitMajor=1 -X $package.gitMinor=$minor"
done

from_conda() { # NAME SPEC
  [ -n "$2" ] && command -v micromamba >/dev/null || return 1
  if micromamba create -q -y -p "$scratch/$1" --override-channels -c conda-forge --no-deps "$2" >"$scratch/log" 2>&1 &&
    cp "$scratch/$1/bin/$1" "$RAFTSMAN_PEERS/$1.new"; then
    echo "installed $1 from conda-forge ($2)" >&2
  else
    echo "cannot install $2 from conda-forge" >&2
    return 1
  fi
}

from_go() { # NAME PACKAGE
  echo "building $1 ($2)" >&2
  "$go" build -trimpath -gcflags all=-dwarf=false -ldflags "$ldflags" -o "$RAFTSMAN_PEERS/$1.new" "$2"
}

provide() { # NAME GO_PACKAGE [CONDA_SPEC]
  local stamp="$RAFTSMAN_PEERS/.$1.pins"
  [ -x "$RAFTSMAN_PEERS/$1" ] && [ "$(cat "$stamp" 2>/dev/null)" = "$pins" ] && return 0
  from_conda "$1" "${3:-}" || from_go "$1" "$2" || return 1
  mv "$RAFTSMAN_PEERS/$1.new" "$RAFTSMAN_PEERS/$1" && echo "$pins" >"$stamp"
}

provide_from_module() ( # DIRECTORY NAME GO_PACKAGE
  cd "$1" || return 1
  shopt -s nullglob
  pins=$(cat go.mod ./*.go | sha256sum | cut -c1-16) provide "$2" "$3"
)

[ $# -gt 0 ] || set -- kubectl grpcurl etcd etcdctl benchmark porcupine nvidia-cdi-hook
failed=()
for peer; do
  case "$peer" in
    kubectl) provide kubectl k8s.io/kubernetes/cmd/kubectl "kubernetes-client=${kubernetes%.*}" ;;
    kube-apiserver) provide kube-apiserver k8s.io/kubernetes/cmd/kube-apiserver ;;
    grpcurl) provide grpcurl github.com/fullstorydev/grpcurl/cmd/grpcurl "grpcurl=${grpcurl%.*}" ;;
    # The differential tests compare the whole version that etcd reports.
    etcd) provide etcd go.etcd.io/etcd/server/v3 "etcd=$etcd" ;;
    etcdctl) provide etcdctl go.etcd.io/etcd/etcdctl/v3 "etcd=${etcd%.*}" ;;
    benchmark) provide benchmark go.etcd.io/etcd/v3/tools/benchmark ;;
    porcupine) provide_from_module ../porcupine porcupine . ;;
    # In a module of its own, so that it does not raise the other peers' dependencies. Its bindings for NVML need cgo.
    nvidia-cdi-hook)
      CGO_ENABLED=1 CGO_CFLAGS="-O0 -w" provide_from_module nvidia "$peer" github.com/NVIDIA/nvidia-container-toolkit/cmd/nvidia-cdi-hook ;;
    *) echo "peers.sh: no peer is named $peer" >&2; exit 2 ;;
  esac || failed+=("$peer")
done
if [ ${#failed[@]} -gt 0 ]; then
  echo "peers.sh: cannot install ${failed[*]}. Fix the errors above, and run: scripts/peers.sh ${failed[*]}" >&2
  exit 1
fi
