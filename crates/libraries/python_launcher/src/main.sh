# shellcheck shell=sh disable=SC2034,SC2086,SC2154 # The parts share variables, and the paths in /.task have no spaces.
# Runs in each task of `--python`, before `exec "$@"`. Creates a virtual environment and installs the packages.
#
#   /.task   private: the environment, the namespace's settings, and links that select what is shared
#   /cache   shared: uv's downloads, and bytecode
#
# `RESERVED` in lib.rs lists the variables that this overwrites.

_own=/.task _uv=/cache/raftsman/uv
export VIRTUAL_ENV=$_own/venv UV_PROJECT_ENVIRONMENT=$_own/venv PYTHONPYCACHEPREFIX="${PYTHONPYCACHEPREFIX-$_own/bytecode}"
# uv fails if it may not look for Pythons in the home directory, as in the host's /root on a rootless node.
if [ -d "${HOME-}" ] && [ ! -x "$HOME" ]; then export UV_PYTHON_INSTALL_DIR="${UV_PYTHON_INSTALL_DIR-$_own/python}"; fi

# `job why` shows the last line of the termination message.
fail() {
  if [ -f $_own/old-uv ]; then set -- "$(cat $_own/old-uv) With that version: $1" "${2-}"; fi
  printf '%s\n' "$1" >&2
  set -f
  # shellcheck disable=SC2086 # Splitting joins the lines.
  printf '%s ' $1${2-} >/dev/termination-log
  exit 125
}

# The script cannot tell whether --image-root has replaced the image, so its advice covers both cases.
# `job why` cuts a message of more than 200 characters.
on_host() { echo "If the node uses --image-root '*=/', it needs $1 in /usr/local/bin or /usr/bin."; }

uv_error() { sed -nE '/^error|×/,$p' $_own/log | head -c 1000; }

installation_failed() { fail "cannot install the Python packages$hint" ": $(uv_error)"; }

for _value in uv find grep sed sha256sum tee tr cut sort; do
  command -v $_value >/dev/null ||
    fail "--python needs $_value in the PATH of the image; add it, or use the default image. \
$(on_host "$_value and Python $UV_PYTHON")"
done
apply_settings

# The subshell keeps its variables and stdin away from the command.
(
  # The script is named by its position, because the node may have expanded variables in it.
  shift "${RAFTSMAN_SCRIPT_ARGUMENT:-$#}"
  script=$1 inline='' project='' outside='' selection=''
  case $script in *.py) [ -f "$script" ] || fail "$script is not in the container; send it with --upload" ;; esac
  [ -f "$script" ] && grep -Eq '^[^ -~]*# /// script.?$' "$script" && inline=1
  find_project
  for name in $RAFTSMAN_PYTHON_EXTRAS; do selection="$selection --extra=$name"; done
  for name in $RAFTSMAN_PYTHON_GROUPS; do selection="$selection --group=$name"; done
  if [ "$selection" ]; then
    [ ! "$inline" ] || fail "--extra and --group need a pyproject.toml, but $script has inline metadata; remove them"
    [ "$project" ] || fail '--extra and --group need a pyproject.toml; send the project with --upload'
  fi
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
unset RAFTSMAN_PYTHON_PROJECT RAFTSMAN_PYTHON_EXTRAS RAFTSMAN_PYTHON_GROUPS
