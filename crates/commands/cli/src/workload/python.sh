# shellcheck shell=sh
# Runs in each task of `--python`, before `exec "$@"`. Creates a virtual environment and installs the packages.
#
#   /.task   private: the environment, and links that select what is shared
#   /cache   shared: uv's downloads, and bytecode
#
# Every Pod carries this text, without comments and indentation.
_own=/.task _uv=/cache/raftsman/uv
export VIRTUAL_ENV=$_own/venv UV_PROJECT_ENVIRONMENT=$_own/venv PYTHONPYCACHEPREFIX="${PYTHONPYCACHEPREFIX-$_own/bytecode}"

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

install() {
  shared_uv "$@" || fail 'cannot install the Python packages' ": $(sed -nE '/^error|×/,$p' $_own/log | head -c 1000)"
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
  trap 'rm -rf "$built"' EXIT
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
  # uv keys what it takes from a local index or --find-links by name, so each set of uploaded packages gets its own cache.
  sums=$(find /work/ -xdev -type f \( -name '*.whl' -o -name '*-[0-9]*.tar.gz' \) -exec sha256sum {} + 2>/dev/null | sort)
  [ "$sums" ] && _uv=$_uv-$(printf %s "$sums" | sha256sum | head -c 32)
  create
  if ! isolate_builds; then
    echo "raftsman: downloads are not shared, because $_uv is not writable or has an unknown layout" >&2
    _uv=$_own/uv
  fi
  set --
  if [ "$inline" ]; then
    [ -f "$script.lock" ] && [ ! "$UV_FROZEN" ] && export UV_LOCKED="${UV_LOCKED-1}"
    install sync --active --script "$script"
    set -- -r "$script"
  elif [ "$project" ]; then
    root=$(uv workspace dir --project "$project" 2>/dev/null) || root=$project
    [ -f "$root/uv.lock" ] && [ ! "$UV_FROZEN" ] && export UV_LOCKED="${UV_LOCKED-1}"
    install sync --project "$project"
    grep -q '^\[project' "$project/pyproject.toml" && set -- -r "$project/pyproject.toml"
  fi
  # The declared dependencies are passed again, so that a conflict with them is an error.
  if [ "$RAFTSMAN_REQUIREMENTS" ]; then
    printf '%s\n' "$RAFTSMAN_REQUIREMENTS" >$_own/list
    while IFS= read -r file; do set -- "$@" -r "$file"; done <$_own/list
    install pip install --python $VIRTUAL_ENV "$@"
  fi
  key=$(grep -Hs '\.py,' $VIRTUAL_ENV/lib/*/site-packages/*.dist-info/RECORD | sha256sum) && share_bytecode $VIRTUAL_ENV "${key%% *}"
}

# The subshell keeps these variables and stdin away from the command.
(
  for tool in uv find grep sed sha256sum tee; do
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
unset RAFTSMAN_PYTHON_SETUP RAFTSMAN_REQUIREMENTS RAFTSMAN_SCRIPT_ARGUMENT
