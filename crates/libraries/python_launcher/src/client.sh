# shellcheck shell=sh disable=SC2034,SC2086,SC2154 # The parts share variables, and the paths in /.task have no spaces.
# Keeps uv from installing the `raftsman` package.

# The client is on no index, and its source is usually on the submitter's machine. The executor brings its own copy.
skip_client() {
  skip=1
  echo raftsman >$_own/exclude
  export UV_EXCLUDE="${UV_EXCLUDE:+$UV_EXCLUDE }$_own/exclude"
  case $script in */.raftsman/*) return ;; esac
  for site in "$VIRTUAL_ENV"/lib/*/site-packages; do
    echo 'raise ModuleNotFoundError("--python installs raftsman only with -e RAFTSMAN_INSTALL_CLIENT=1", name="raftsman")' >"$site/raftsman.py"
  done
}

# Whether the file $1 is this task's own copy, and not on a volume or the host.
is_uploaded() {
  directory=$(cd -P "$(dirname "$1")" && pwd)/
  [ "${directory#/work/}" != "$directory" ] && grep -q ' /work ' /proc/mounts &&
    ! echo "$directory" | grep -qF "$(echo "${RAFTSMAN_WORK_VOLUMES:-/}" | sed 's,$,/,')"
}

# Adds the client to `exclude-dependencies` in the script or pyproject.toml $1. `uv sync` reads that from nowhere else.
exclude_client() {
  lead=${inline:+# } key=exclude-dependencies
  if [ "$inline" ]; then end='/^# \/\/\/.\?$/i'; else end=\$a; fi
  if ! grep -q "^$lead *$key *=" "$1"; then
    grep -q "^$lead *\[tool.uv]" "$1" || sed -i "$end${lead}[tool.uv]" "$1"
    sed -i "/^$lead *\[tool.uv]/a$lead$key = []" "$1"
  fi
  sed -i "s/^$lead *$key *= *\[/&'raftsman',/" "$1"
}

# Whether uv takes the project's settings from a parent directory. A new [tool.uv] table would hide them.
inherits_settings() (
  [ ! "$inline" ] && cd "$root" || exit
  until [ -f uv.toml ] || grep -qs '^ *\[*tool\.uv' pyproject.toml; do [ "$PWD" != / ] && cd .. || exit; done
  [ "$PWD" != "$root" ]
)

mentions_client() {
  {
    cat "$settings"
    [ "$inline" ] || uv workspace list --paths --project "$project" | while IFS= read -r member; do cat "$member/pyproject.toml"; done
  } 2>/dev/null | grep -iq "[\"']raftsman"
}

# The edit has no effect on a file that only mentions the client.
sync_unlocked() {
  if [ "$skip" ] && mentions_client; then
    set -- "$@" --no-install-package raftsman
    if is_uploaded "$settings" && ! inherits_settings && ln "$settings" "$settings.raftsman"; then
      original=$settings.raftsman
      exclude_client "$settings" || fail "cannot write $settings"
    else
      hint=" (to skip raftsman, create $lock with uv lock)"
    fi
  fi
  sync_project "$@"
  restore
}

# Undoes the edit, and removes the lock file that was generated from it.
restore() {
  [ "$original" ] && rm -f "$lock" && mv -f "$original" "$settings"
  original='' hint=''
}

# Only a frozen lock file keeps uv from reading a locked path. This replaces the check that --locked would make.
check_frozen() {
  # A Git branch may have moved on from the locked commit.
  { echo raftsman; printf '%s\n' $VIRTUAL_ENV/lib/*/site-packages/*/direct_url.json | sed -n 's,.*/\([^-]*\)-[^/]*-info/.*,\1,p'; } >$_own/list
  shared_uv pip install -q --python $VIRTUAL_ENV --check --no-deps --no-sources --excludes $_own/list --project "$(dirname "$declared")" -r "$declared" ||
    fail "$lock does not match $declared; run uv lock, or add -e UV_FROZEN=1"
}
