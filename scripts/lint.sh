#!/usr/bin/env bash
# Checks the scripts and workflows: shellcheck, actionlint, ruff, and mypy for Python outside tests. The files in
# lint-exempt.txt are older than these checks. Also checks that the planted bugs apply.
set -euo pipefail
cd "$(dirname "$0")/.."
# shellcheck source=scripts/env.sh
. scripts/env.sh

for patch in tests/planted/*.patch; do
  git apply --check "$patch" || { echo "lint.sh: $patch no longer applies; update it to plant the same bug" >&2; exit 1; }
done

venv="$RAFTSMAN_CACHE/lint"
pins=(ruff==0.14.0 mypy==1.18.2 cloudpickle==3.1.3)
if [ "$(cat "$venv/pins" 2>/dev/null)" != "${pins[*]}" ]; then
  python3 -m venv --clear "$venv"
  "$venv/bin/pip" install --quiet --disable-pip-version-check "${pins[@]}"
  echo "${pins[*]}" >"$venv/pins"
fi

actionlint=1.7.12
tool="$venv/actionlint-$actionlint"
if [ ! -x "$tool/bin/actionlint" ]; then
  if ! { command -v micromamba >/dev/null && micromamba create -q -y -p "$tool" -c conda-forge "actionlint=$actionlint" >&2; }; then
    CGO_ENABLED=0 GOBIN="$tool/bin" scripts/go.sh install "github.com/rhysd/actionlint/cmd/actionlint@v$actionlint"
  fi
fi
"$tool/bin/actionlint" .github/workflows/*.yml

checked() { find .github crates deploy python scripts tests -name node_modules -prune -o -name "*.$1" -print | grep -vxFf scripts/lint-exempt.txt; }
checked sh | xargs shellcheck --external-sources deploy/debian/*
cc -Wall -Wextra -Werror -fsyntax-only scripts/*.c
checked py | xargs "$venv/bin/ruff" check --no-cache --quiet
checked py | grep -vE '^python/|^scripts/manual/|(^|/)tests/' | xargs "$venv/bin/mypy" --strict --no-error-summary --cache-dir=/dev/null
# The hooks import MkDocs, and Pygments, which has no types.
scripts/site.sh install
"$venv/bin/mypy" --strict --no-error-summary --cache-dir=/dev/null --python-executable="$RAFTSMAN_CACHE/site/bin/python" \
  --disable-error-code=import-untyped scripts/manual/*.py
# The package, for the oldest Python that it supports, and the types that its callers see.
"$venv/bin/mypy" --strict --no-error-summary --cache-dir=/dev/null --python-version=3.10 python/raftsman python/tests/typed_usage.py
# The ecosystem checks are typed too. The tools that they import are not installed here.
checked py | grep '^tests/ecosystem/' | xargs "$venv/bin/mypy" --strict --no-error-summary --cache-dir=/dev/null \
  --explicit-package-bases --ignore-missing-imports --allow-untyped-decorators
