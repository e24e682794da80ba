# shellcheck shell=sh disable=SC2034,SC2086,SC2154 # The parts share variables, and the paths in /.task have no spaces.
# Finds and installs what the task declares.

# Prints the nearest directory, from $1 upwards, whose pyproject.toml matches $2.
nearest() {
  cd "$1" || return
  until [ -f pyproject.toml ] && grep -Eq "$2" pyproject.toml; do [ "$PWD" != / ] && cd .. || return; done
  pwd
}

# Sets `project`, which stays empty if there is none.
find_project() {
  tables='^ *\[(project|dependency-groups|tool\.uv\.workspace)'
  case ${UV_NO_PROJECT:-0} in 0 | false) ;; *) return ;; esac
  case $script in .raftsman/*) ;; [!/]*/*) project=$(nearest "./${script%/*}" "$tables" 2>/dev/null) ;; esac
  project=${UV_PROJECT:-${project:-$(nearest . "$tables")}}
  if [ ! "$project" ] && [ "$RAFTSMAN_PYTHON_PROJECT" ]; then
    project=$(nearest "$RAFTSMAN_PYTHON_PROJECT" "$tables" 2>/dev/null)
    outside=$project
  fi
}

# Uploads leave out .git, from which setuptools-scm and hatch-vcs take the version of the project in $1.
pretend_version() {
  grep -Eqs 'setuptools[-_]scm|hatch-vcs' "$1/pyproject.toml" || return
  [ -f "$1/PKG-INFO" ] || grep -Eq 'fallback[-_]version' "$1/pyproject.toml" && return
  git -C "$1" rev-parse >/dev/null 2>&1 && return
  name=$(sed -nE "/^\[project\]/,/^\[/s/^name *= *[\"']([A-Za-z0-9._-]*).*/\1/p" "$1/pyproject.toml")
  variable=SETUPTOOLS_SCM_PRETEND_VERSION_FOR_$(echo "$name" | tr -s a-z.- A-Z__ | tr -cd A-Z0-9_)
  [ "$name" ] && [ ! "$SETUPTOOLS_SCM_PRETEND_VERSION" ] || return
  eval "version=\${$variable}"
  [ "$version" ] ||
    echo "raftsman: $name is installed as version 0.0.0, because .git is not uploaded; to choose one, add -e $variable=VERSION" >&2
  export "$variable=${version:=0.0.0}"
  # hatch-vcs knows only the variable without a name, which would also change the version of every dependency that is built.
  if grep -q hatch-vcs "$1/pyproject.toml" && is_uploaded "$1/pyproject.toml"; then
    printf '%s\n' "$1/PKG-INFO" >>$_own/temporary
    printf 'Metadata-Version: 2.1\nName: %s\nVersion: %s\n' "$name" "$version" >"$1/PKG-INFO"
  fi
}

clean_up() {
  restore
  rm -rf "$built"
  [ ! -f $_own/temporary ] || while IFS= read -r file; do rm -f "$file"; done <$_own/temporary
}

pretend_versions() {
  if grep -qs '^ *\[tool\.uv\.workspace' "$root/pyproject.toml"; then
    uv workspace list --paths --project "$project" 2>/dev/null
  else
    printf '%s\n' "$project"
  fi >$_own/list
  while IFS= read -r member; do pretend_version "$member"; done <$_own/list
}

# Writes the indexes and --find-links that apply in the directory $1 to `sources`, as in a requirements file.
list_sources() {
  uv --cache-dir $_own/uv pip compile --project "$1" --offline --no-header --emit-index-url --emit-find-links \
    - </dev/null >$_own/sources 2>$_own/log || fail "cannot read uv's settings" ": $(head -c 1000 $_own/log)"
}

defaults_to_pypi() { grep -qx -e '--index-url https://pypi.org/simple/\?' $_own/sources; }

# The namespace's index replaces only PyPI, but uv prefers a variable to a default index in its settings or in a script.
prefer_configured_index() {
  [ -e $_own/namespace-index ] || return
  index=$UV_DEFAULT_INDEX
  unset UV_DEFAULT_INDEX
  [ "$inline" ] && grep -Eq '^# *(index-url *=|default *= *true)' "$script" && return
  if [ "$inline" ]; then list_sources "$(dirname "$script")"; else list_sources "${project:-.}"; fi
  # With no-index, the list is empty.
  if defaults_to_pypi || ! grep -q '^--index-url' $_own/sources; then export UV_DEFAULT_INDEX="$index"; fi
}

sync_project() {
  install sync ${inline:+--active} "$@" $selection
}

# `declared` is the file with the dependencies, if any, `settings` the one with [tool.uv], and `lock` their lock file.
synchronize() {
  if [ "$inline" ]; then
    root=$(dirname "$script") declared=$script settings=$script lock=$script.lock
    set -- --script "$script"
  else
    root=$(uv workspace dir --project "$project" 2>/dev/null) || root=$project
    declared=$(grep -ls '^\[project' "$project/pyproject.toml") settings=$root/pyproject.toml lock=$root/uv.lock
    set -- --project "$project"
    pretend_versions
  fi
  if [ -f "$lock" ]; then sync_locked "$@"; else sync_unlocked "$@"; fi
}

# The declared dependencies are passed again, so that a conflict with them is an error.
install_requirements() {
  set -- ${declared:+-r "$declared"}
  for extra in ${declared:+$RAFTSMAN_PYTHON_EXTRAS}; do set -- "$@" --extra "$extra"; done
  printf '%s\n' "$RAFTSMAN_REQUIREMENTS" >$_own/list
  while IFS= read -r file; do
    set -- "$@" -r "$file"
    if [ -e $_own/namespace-index ] && grep -Eqs '^ *(-i|--index-url)[ =]' "$file"; then unset UV_DEFAULT_INDEX; fi
  done <$_own/list
  install pip install --python $VIRTUAL_ENV "$@"
}

install_all() {
  skip='' hint='' original='' built='' declared='' hashed=''
  trap clean_up EXIT
  # One task downloads or builds a package while the others wait for its lock, and they all share the node's link.
  export UV_LOCK_TIMEOUT="${UV_LOCK_TIMEOUT-86400}" UV_HTTP_TIMEOUT="${UV_HTTP_TIMEOUT-600}"
  export UV_HTTP_CONNECT_TIMEOUT="${UV_HTTP_CONNECT_TIMEOUT-30}"
  check_uv_version
  hash_uploads
  create
  if ! has_known_layout || ! isolate_builds; then
    echo "raftsman: downloads are not shared, because $_uv is not writable or has an unknown layout" >&2
    _uv=$_own/uv
  fi
  [ "$RAFTSMAN_INSTALL_CLIENT" = 1 ] || skip_client
  prefer_configured_index
  [ "$inline$project" ] && synchronize
  [ "$RAFTSMAN_REQUIREMENTS" ] && install_requirements
  # The working directory is outside this project, and Python would take /work/NAME for a namespace package NAME.
  if [ "$outside" ] && [ ! "$inline" ]; then
    for site in "$VIRTUAL_ENV"/lib/*/site-packages; do printf '%s\n' "$outside" >"$site/raftsman-project.pth"; done
  fi
  add_pip
  warn_of_opencv
  key=$(grep -Hs '\.py,' $VIRTUAL_ENV/lib/*/site-packages/*.dist-info/RECORD | sha256sum) && share_bytecode $VIRTUAL_ENV "${key%% *}"
}
