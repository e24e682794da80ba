#!/usr/bin/env bash
# Installs one tool of the ecosystem tests into $RAFTSMAN_CACHE/ecosystem/TOOL, unless it is there at the pinned versions.
# Prints that directory.
#   install.sh TOOL
# To change a Python tool's version, edit its requirements.in and run there:
#   uv pip compile --python-version 3.11 --no-header --no-annotate requirements.in -o requirements.txt
set -euo pipefail
cd "$(dirname "$0")/../.."
# shellcheck source=scripts/env.sh
. scripts/env.sh

UV=0.13.15
HELM=4.2.0
HELM3=3.19.0

tool=${1:?usage: install.sh TOOL}
case $tool in
  in_cluster) tool=python ;;
  spark_cluster) tool=spark ;;
esac
source=$PWD/tests/ecosystem/$tool
cache=$RAFTSMAN_CACHE/ecosystem
prefix=$cache/$tool

python_packages() {
  local uv=$cache/uv-$UV
  if [ ! -x "$uv/bin/uv" ]; then
    python3 -m venv --clear "$uv"
    "$uv/bin/pip" install --quiet --disable-pip-version-check "uv==$UV"
  fi
  python3 -m venv --without-pip "$prefix"
  "$uv/bin/uv" pip sync --quiet --cache-dir "$cache/uv-cache" --python "$prefix/bin/python" "$source/requirements.txt"
}

java_libraries() {
  mvn --quiet --batch-mode --file "$source/pom.xml" -Dmaven.repo.local="$cache/maven" -DoutputDirectory="$prefix/lib" \
    org.apache.maven.plugins:maven-dependency-plugin:3.8.1:copy-dependencies
}

node_packages() {
  mkdir "$prefix"
  cp "$source"/package*.json "$prefix"
  (cd "$prefix" && npm ci --silent --ignore-scripts --cache "$cache/npm")
}

# conda-forge has a binary. Building it takes minutes.
helm_binary() {
  if command -v micromamba >/dev/null; then
    micromamba create --quiet --yes --root-prefix "$cache/mamba" --prefix "$prefix" --channel conda-forge "kubernetes-helm=$pins"
  else
    GOBIN=$prefix/bin CGO_ENABLED=0 go install "helm.sh/helm/v${pins%%.*}/cmd/helm@v$pins"
  fi
}

case $tool in
  fabric8) install=java_libraries pins=$(sha256sum <"$source/pom.xml") ;;
  grpc_node) install=node_packages pins=$(sha256sum <"$source/package-lock.json") ;;
  helm) install=helm_binary pins=$HELM ;;
  helm3) install=helm_binary pins=$HELM3 ;;
  *) install=python_packages pins=$(sha256sum <"$source/requirements.txt") ;;
esac

mkdir -p "$cache"
exec 9>"$cache/.lock"
flock 9
echo "$prefix"
[ "$(cat "$prefix/pins" 2>/dev/null)" != "$pins" ] || exit 0
echo "installing $tool in $prefix" >&2
rm -rf "$prefix"
$install >&2
echo "$pins" >"$prefix/pins"
