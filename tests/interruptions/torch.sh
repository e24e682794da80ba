#!/usr/bin/env bash
# Prints the path of a Python that has PyTorch for CPUs. The first call installs conda-forge's build into the cache.
set -euo pipefail
cd "$(dirname "$0")/../.."
# shellcheck source=scripts/env.sh
. scripts/env.sh

version=2.14.1
prefix="$RAFTSMAN_CACHE/torch"
if ! compgen -G "$prefix/conda-meta/pytorch-cpu-$version-*.json" >/dev/null; then
  command -v micromamba >/dev/null || { echo "torch.sh: install micromamba, or give training.py your own Python with PyTorch" >&2; exit 1; }
  micromamba create --yes --quiet --prefix "$prefix" --channel conda-forge "pytorch-cpu=$version" >&2
fi
echo "$prefix/bin/python"
