# shellcheck shell=sh
# Runs in each task of `--python`, before `exec "$@"`. Creates a virtual environment and installs the packages.
#
#   /.task   private: the environment, and links that select what is shared
#   /cache   shared: uv's downloads, and bytecode
#
# Every Pod carries this text, without comments and indentation. `RESERVED` in python.rs lists the variables that it overwrites.
_own=/.task _uv=/cache/raftsman/uv
export VIRTUAL_ENV=$_own/venv UV_PROJECT_ENVIRONMENT=$_own/venv PYTHONPYCACHEPREFIX="${PYTHONPYCACHEPREFIX-$_own/bytecode}"
# uv fails if it may not look for Pythons in the home directory, as in the host's /root on a rootless node.
if [ -d "${HOME-}" ] && [ ! -x "$HOME" ]; then export UV_PYTHON_INSTALL_DIR="${UV_PYTHON_INSTALL_DIR-$_own/python}"; fi

# `job why` shows the last line of the termination message.
fail() {
  printf '%s\n' "$1" >&2
  set -f
  # shellcheck disable=SC2086 # Splitting joins the lines.
  printf '%s ' $1${2-} >/dev/termination-log
  exit 125
}

# Only these calls use the shared cache. A `uv run` in the command would keep environments there.
shared_uv() {
  { uv --cache-dir "$_uv" --color never "$@" 2>&1 || : >$_own/failed; } | tee $_own/log | while IFS= read -r line; do
    # Routine lines would end up in the redirected output of every `job run`.
    case $line in
      ' '[+~-]' '* | Using* | Replacing* | Resolved* | Prepared* | Checked* | Installed* | Uninstalled* | *' Buil'*' @ file:'*) ;;
      *) printf '%s\n' "$line" >&2 ;;
    esac
  done
  [ ! -e $_own/failed ]
}

# uv trusts its cache by file name, but a local file or a direct URL can change. Prints the packages that were cached from those.
mutable() {
  {
    # Each yields /NAME/VERSION... Only a local index or directory has .rev files.
    printf '%s\n' "$_uv"/wheels-v*/index/*/*/*.rev "$_uv"/wheels-v*/url/*/*/* "$_uv"/sdists-v*/index/*/*/*/*.rev |
      sed -E "s,^$_uv(/[^/]*){3},,"
    # A source distribution from a URL is named only by the wheel that was built from it.
    printf '%s\n' "$_uv"/sdists-v*/url/*/*/*.whl | sed 's,.*/,/,; s,-,/,'
  } | normalize | grep -vF -e '*' -e "${hashed:-*}" | cut -d/ -f2 | sort -u
}

normalize() { tr A-Z.- a-z__; }

# Prints NAME-VERSION for each package.
installed() {
  printf '%s\n' $VIRTUAL_ENV/lib/*/site-packages/*.dist-info | sed 's,.*/,,' | tr A-Z. a-z_
}

# uv checks the sources of the packages in $1 for changes. It rejects --refresh-package when offline.
revalidate() {
  for package in $1; do set -- "$@" --reinstall-package "$package"; done
  shift
  shared_uv "$@" || fail "cannot install the Python packages$hint" ": $(sed -nE '/^error|×/,$p' $_own/log | head -c 1000)"
}

# The first run leaves out what is installed, which would lose its locked version. The second covers those that were replaced
# anyway, and those that another Job has cached in the meantime.
install() {
  before=$(installed)
  checked=$(mutable | grep -vxF "$(echo "$before" | cut -d- -f1)")
  revalidate "$checked" "$@"
  missed=$(installed | grep -vxF "$before" | cut -d- -f1 | grep -xF "$(mutable)" | grep -vxF "$checked")
  [ ! "$missed" ] || revalidate "$missed" "$@"
}

# uv detects a change by ctime, which two uploads can have in common, so each set of uploaded packages gets its own cache.
# The ctime also differs in each task, so `hashed` saves a directory of uploaded wheels from being unpacked every time.
hash_uploads() {
  printf '%s\n' "$RAFTSMAN_WORK_VOLUMES" >$_own/list
  set --
  while IFS= read -r file; do set -- "$@" -path "$file" -prune -o; done <$_own/list
  sums=$(find -H /work -xdev "$@" -type f \( -name '*.whl' -o -name '*-[0-9]*.tar.gz' \) -exec sha256sum {} + 2>/dev/null | sort) hashed=''
  [ "$sums" ] || return
  _uv=$_uv-$(printf %s "$sums" | sha256sum | head -c 32)
  links=$(cd "${UV_FIND_LINKS:-/}" 2>/dev/null && pwd)
  hashed=$(printf %s "$sums" | sed -nE "s,.*  $links/([^/-]*)-([^/-]*-)[^/]*whl$,/\1/\2,p" 2>/dev/null | normalize)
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

# Only a frozen lock file keeps uv from reading a locked path. This replaces the check that --locked would make.
check_frozen() {
  # A Git branch may have moved on from the locked commit.
  { echo raftsman; printf '%s\n' $VIRTUAL_ENV/lib/*/site-packages/*/direct_url.json | sed -n 's,.*/\([^-]*\)-[^/]*-info/.*,\1,p'; } >$_own/list
  shared_uv pip install -q --python $VIRTUAL_ENV --check --no-deps --no-sources --excludes $_own/list --project "$(dirname "$declared")" -r "$declared" ||
    fail "$lock does not match $declared; run uv lock, or add -e UV_FROZEN=1"
}

sync_locked() {
  [ "$skip" ] && set -- "$@" --no-install-package raftsman
  if [ "$skip" ] && [ ! "$UV_FROZEN" ] && grep -xA2 'name = "raftsman".\?' "$lock" | grep -q '^source = { [^g]'; then
    unset UV_LOCKED
    install sync --frozen "$@"
    [ ! "$declared" ] || check_frozen
  else
    [ "$UV_FROZEN" ] || export UV_LOCKED="${UV_LOCKED-1}"
    install sync "$@"
  fi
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
  install sync "$@"
  restore
}

# Undoes the edit, and removes the lock file that was generated from it.
restore() {
  [ "$original" ] && rm -f "$lock" && mv -f "$original" "$settings"
  original='' hint=''
}

# `declared` is the file with the dependencies, if any, `settings` the one with [tool.uv], and `lock` their lock file.
synchronize() {
  if [ "$inline" ]; then
    declared=$script settings=$script lock=$script.lock
    set -- --active --script "$script"
  else
    root=$(uv workspace dir --project "$project" 2>/dev/null) || root=$project
    declared=$(grep -ls '^\[project' "$project/pyproject.toml") settings=$root/pyproject.toml lock=$root/uv.lock
    set -- --project "$project"
  fi
  if [ -f "$lock" ]; then sync_locked "$@"; else sync_unlocked "$@"; fi
}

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

# Prints the nearest directory, from $1 upwards, whose pyproject.toml matches $2.
nearest() {
  cd "$1" || return
  until [ -f pyproject.toml ] && grep -Eq "$2" pyproject.toml; do [ "$PWD" != / ] && cd .. || return; done
  pwd
}

# uv keys what it builds from local source by path, which all Jobs have in common. These links lead each task to a directory
# of its own. It is inside the cache, because uv renames files into it. The layout is uv's own, so this fails for any other
# than the known one.
isolate_builds() {
  built=$(mktemp -d "$_uv"/task-XXXXXX) && ln -s "$built" $_own/built || return
  for bucket in "$_uv"/sdists-v*; do
    ln -s $_own/built/path $_own/built/editable "$bucket" 2>/dev/null
    for entry in "$bucket/path" "$bucket/editable" "$bucket"/*; do
      case ${entry##*/} in pypi | index | url | git) ;; *) [ -L "$entry" ] || return ;; esac
    done
  done
  mkdir "$built/path" "$built/editable"
}

# Python validates bytecode only by size and by mtime in seconds, so the key $2 must identify the sources in $1.
share_bytecode() {
  rm -rf "$_own/bytecode$1"
  mkdir -p "/cache/raftsman/bytecode/$2" "$_own/bytecode${1%/*}" && ln -s "/cache/raftsman/bytecode/$2" "$_own/bytecode$1"
}

create() {
  if ! shared_uv venv -q --no-project $VIRTUAL_ENV; then
    uv python find --no-cache --no-config --no-project "$UV_PYTHON" >/dev/null 2>&1 &&
      fail 'cannot create the virtual environment' ": $(head -c 1000 $_own/log)"
    fail "--python asks for Python $UV_PYTHON, but the image has $(python3 -V 2>/dev/null || echo none); change --python or --image"
  fi
  share_bytecode "$($VIRTUAL_ENV/bin/python -ISc 'import os; print(os.path.dirname(os.__file__))')" "stdlib-$UV_PYTHON"
}

# For a task without packages, copying an empty environment takes a fraction of the time that uv needs.
create_empty() {
  empty=/cache/raftsman/empty-$(echo "$UV_PYTHON:$UV_VENV_SEED:$PATH:$RAFTSMAN_PYTHON_SETUP" | cksum)
  [ -x "$empty/venv/bin/python" ] && [ -s "$empty/venv/pyvenv.cfg" ] && cp -RP "$empty"/* $_own && return
  create
  rm -f $VIRTUAL_ENV/bin/*activate?* $VIRTUAL_ENV/bin/*.bat
  new=$(mktemp -d "$empty-XXXXXX") || return
  { cp -RP $VIRTUAL_ENV $_own/bytecode "$new" && ln -sn "$new" "$empty"; } 2>/dev/null || rm -rf "$new"
}

install_all() {
  skip='' hint='' original='' built='' declared=''
  trap 'restore; rm -rf "$built"' EXIT
  hash_uploads
  create
  if ! isolate_builds; then
    echo "raftsman: downloads are not shared, because $_uv is not writable or has an unknown layout" >&2
    _uv=$_own/uv
  fi
  [ "$RAFTSMAN_INSTALL_CLIENT" = 1 ] || skip_client
  [ "$inline$project" ] && synchronize
  # The declared dependencies are passed again, so that a conflict with them is an error.
  if [ "$RAFTSMAN_REQUIREMENTS" ]; then
    set -- ${declared:+-r "$declared"}
    printf '%s\n' "$RAFTSMAN_REQUIREMENTS" >$_own/list
    while IFS= read -r file; do set -- "$@" -r "$file"; done <$_own/list
    install pip install --python $VIRTUAL_ENV "$@"
  fi
  key=$(grep -Hs '\.py,' $VIRTUAL_ENV/lib/*/site-packages/*.dist-info/RECORD | sha256sum) && share_bytecode $VIRTUAL_ENV "${key%% *}"
}

# The subshell keeps these variables and stdin away from the command.
(
  for tool in uv find grep sed sha256sum tee tr cut sort; do
    command -v $tool >/dev/null || fail "--python needs $tool, which is not in the PATH of the image; add it, or use the default image"
  done

  # The script is named by its position, because the node may have expanded variables in it.
  shift "${RAFTSMAN_SCRIPT_ARGUMENT:-$#}"
  script=$1 inline='' project='' tables='^ *\[(project|dependency-groups|tool\.uv\.workspace)'
  case $script in *.py) [ -f "$script" ] || fail "$script is not in the container; send it with --upload" ;; esac
  [ -f "$script" ] && grep -Eq '^[^ -~]*# /// script.?$' "$script" && inline=1
  case ${UV_NO_PROJECT:-0} in 0 | false)
    case $script in [!/]*/*) project=$(nearest "./${script%/*}" "$tables" 2>/dev/null) ;; esac
    project=${UV_PROJECT:-${project:-$(nearest . "$tables")}} ;;
  esac
  if [ "$inline$project$RAFTSMAN_REQUIREMENTS" ]; then
    install_all
  else
    create_empty
    [ -f requirements.txt ] && echo 'raftsman: requirements.txt is installed only with --requirements requirements.txt' >&2
  fi
  exit 0
) </dev/null || exit
export PATH="$VIRTUAL_ENV/bin:$PATH"
unset RAFTSMAN_PYTHON_SETUP RAFTSMAN_REQUIREMENTS RAFTSMAN_SCRIPT_ARGUMENT RAFTSMAN_WORK_VOLUMES
