#!/usr/bin/env bash
# Builds the manual as a website. A broken link or anchor fails the build, and so does a page that docs/README.md does not list.
#   site.sh install      get the pinned MkDocs
#   site.sh build DIR    replace DIR with the site
#   site.sh check        build it, and keep nothing
#   site.sh test         search and browse it in Chromium, after `console.sh install`
set -euo pipefail
top=$(cd "$(dirname "$0")/.." && pwd)
venv="${RAFTSMAN_CACHE:-$HOME/.cache/raftsman}/site"
pins="$top/scripts/manual/requirements.txt"

install() {
  mkdir -p "$(dirname "$venv")"
  (
    flock 9
    [ "$(cat "$venv/pins" 2>/dev/null)" != "$(cat "$pins")" ] || exit 0
    python3 -m venv --clear "$venv"
    "$venv/bin/pip" install --quiet --disable-pip-version-check --requirement "$pins"
    cp "$pins" "$venv/pins"
  ) 9>"$venv.lock"
}

build() { # DIR
  # MkDocs empties the directory.
  if [ -n "$(ls -A "$1" 2>/dev/null)" ] && [ ! -f "$1/assets/manual.css" ]; then
    echo "site.sh: $1 has other files than the manual; name an empty or new directory" >&2
    exit 1
  fi
  install
  "$venv/bin/python" -B -m mkdocs build --config-file "$top/mkdocs.yml" --site-dir "$(realpath --canonicalize-missing "$1")"
}

case "${1:-}" in
  install) install ;;
  build) build "${2:?usage: site.sh build DIR}" ;;
  check | test)
    site=$(mktemp -d)
    trap 'rm -rf "$site"' EXIT
    build "$site"
    [ "$1" = check ] || RAFTSMAN_SITE="$site" "$top/scripts/console.sh" run manual.test.ts
    ;;
  *) echo "usage: site.sh install|build DIR|check|test" >&2; exit 2 ;;
esac
