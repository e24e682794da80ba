#!/usr/bin/env bash
# Checks the shell and Python scripts: shellcheck, ruff, and mypy for Python outside tests. The files in lint-exempt.txt are
# older than these checks.
set -euo pipefail
cd "$(dirname "$0")/.."
# shellcheck source=scripts/env.sh
. scripts/env.sh

venv="$RAFTSMAN_CACHE/lint"
pins=(ruff==0.14.0 mypy==1.18.2)
if [ "$(cat "$venv/pins" 2>/dev/null)" != "${pins[*]}" ]; then
  python3 -m venv --clear "$venv"
  "$venv/bin/pip" install --quiet --disable-pip-version-check "${pins[@]}"
  echo "${pins[*]}" >"$venv/pins"
fi

checked() { find crates deploy scripts tests -name "*.$1" | grep -vxFf scripts/lint-exempt.txt; }
checked sh | xargs shellcheck --external-sources
checked py | xargs "$venv/bin/ruff" check --no-cache --quiet
checked py | grep -vE '(^|/)tests/' | xargs "$venv/bin/mypy" --strict --no-error-summary --cache-dir=/dev/null
# The ecosystem checks are typed too. The tools that they import are not installed here.
checked py | grep '^tests/ecosystem/' | xargs "$venv/bin/mypy" --strict --no-error-summary --cache-dir=/dev/null \
  --explicit-package-bases --ignore-missing-imports --allow-untyped-decorators
