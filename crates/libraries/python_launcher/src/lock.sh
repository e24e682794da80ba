# shellcheck shell=sh disable=SC2034,SC2086,SC2154 # The parts share variables, and the paths in /.task have no spaces.
# Installs from a lock file.
#
# A lock file records the indexes and the settings of the machine that wrote it, and `uv sync --locked` calls it outdated
# wherever they differ. So it is checked against what it records, and its packages come from the node's sources:
#
#   check_lock       uv lock --check, with the recorded indexes and options
#   install_mirrored uv export | uv pip sync, by name, version and hash
#   uv sync --frozen everything else, from the recorded URLs and paths

# Prints `NAME==VERSION INDEX` for each package that is locked from an index or a directory of wheels.
locked_packages() {
  tr -d '\r' <"$lock" | sed -nE '/^\[\[package\]\]/{N;N;N
    s/.*name = "(.*)"\nversion = "(.*)"\nsource = \{ registry = "(.*)" \}$/\1==\2 \3/p
  }'
}

# Prints the absolute path of the recorded index $1, or its URL.
locate_index() {
  case $1 in *://* | /*) printf '%s\n' "$1" ;; *) printf '%s\n' "$(dirname "$lock")/$1" ;; esac
}

# Prints the lines of the lock file's table $1, without comments.
lock_table() {
  tr -d '\r' <"$lock" | sed -n "/^\[$1\]/,/^\$/{s/ #.*//; / = /p;}"
}

# Prints the recorded options as flags, one per line. A relative cutoff comes after a placeholder for older versions of uv.
lock_options() {
  lock_table options | sed -nE 's/^(resolution|prerelease)-mode = "(.*)"/--\1=\2/p; s/^fork-strategy = "(.*)"/--fork-strategy=\1/p'
  lock_table options | sed -nE 's/^exclude-newer(-span)? = "(.*)"/--exclude-newer=\2/p' | tail -n 1
  for option in exclude-newer-package prerelease-package; do
    lock_table options.$option | sed -E "s/\{.*span = (\"[^\"]*\").*/\1/; s/[\" ]//g; s/^/--$option=/"
  done
}

# Whether the packages of the recorded index $1 come from this node's sources instead.
is_mirrored() {
  case $1 in *://*) ;; *) [ ! -d "$(locate_index "$1")" ]; return ;; esac
  links=$(grep -c '^--find-links' $_own/sources)
  case $links:${UV_OFFLINE:-0} in 0:* | *:0 | *:false) ;; *) return 0 ;; esac
  # A mirror does not have what the project takes from an index of its own, such as PyTorch's.
  grep -qF "index = \"$1\"" "$lock" && return 1
  [ "$inline" ] && grep -qF "${1%/}" "$script" && return 1
  [ "$links" = 0 ] || return 0
  defaults_to_pypi && return 1
  ! sed -E 's,^[^ ]* ,,; s,//[^/]*@,//,; s,/$,,' $_own/sources | grep -qxF "${1%/}"
}

# The arguments select the project and its packages. Unlike `pip install`, `pip sync` applies no overrides a second time.
install_mirrored() {
  while IFS= read -r index; do
    is_mirrored "$index" && locked_packages | while read -r pin from; do [ "$from" != "$index" ] || echo " $pin "; done
  done <$_own/indexes >$_own/list
  [ -s $_own/list ] || return
  shared_uv export -q --frozen --no-header --no-annotate ${skip:+--no-emit-package raftsman} -o $_own/requirements.txt "$@" ||
    installation_failed
  sed -e :join -e '/\\$/{N; s/\\\n//; b join' -e '}' -e 's/.*/ & /' $_own/requirements.txt | grep -Ff $_own/list >$_own/locked.txt || return
  # The versions are fixed, and a mirror may not know when they were uploaded.
  # shellcheck disable=SC2046 # The flags have no spaces.
  install pip sync --python $VIRTUAL_ENV --project "$root" --exclude-newer false \
    $(lock_options | sed -n 's/^\(--exclude-newer-package=[^=]*\)=.*/\1=false/p') $_own/locked.txt
}

# The arguments select the project. uv accepts a recorded index that is among the --find-links, and offline it reads none.
# Only metadata that is neither static nor cached needs the network, and then this node's indexes come first.
check_lock() (
  unset UV_FROZEN UV_LOCKED
  # shellcheck disable=SC2046 # The flags have no spaces.
  set -- lock --check "$@" $(lock_options)
  if grep -q '^\[\[manifest.dependency-metadata' "$lock" && mkdir -p $_own/locked/uv; then
    tr -d '\r' <"$lock" | sed -n '/^\[\[manifest.dependency-metadata/,/^$/{s/^\[\[manifest./[[/; p;}' >$_own/locked/uv/uv.toml
    export XDG_CONFIG_HOME=$_own/locked
  fi
  urls=$(grep :// $_own/indexes | tr '\n' ' ')
  while IFS= read -r index; do
    case $index in *://*) continue ;; esac
    index=$(locate_index "$index")
    if [ -d "$index" ] && ! has_project_pages "$index"; then set -- "$@" --find-links "$index"; else set -- "$@" --index "$index"; fi
  done <$_own/indexes
  set -f
  # shellcheck disable=SC2046 # A URL has no spaces.
  shared_uv "$@" --offline $(for url in $urls; do echo "--find-links=$url"; done) 2>/dev/null && exit
  own=$(sed -n 's/^--extra-index-url //p' $_own/sources; sed -n 's/^--index-url //p' $_own/sources)
  rm $_own/failed
  UV_INDEX="$UV_INDEX $(echo "$own" | tr '\n' ' ')$urls" && export UV_INDEX && shared_uv "$@"
)

# Whether the directory $1 is laid out as an index.
has_project_pages() {
  set -- "$1"/*/index.html
  [ -f "$1" ]
}

# The arguments select the project.
sync_locked() {
  case ${UV_FROZEN:-0} in 0 | false) check=lock ;; *) check='' ;; esac
  if [ "$check" ] && [ "$skip" ] && grep -xA2 'name = "raftsman".\?' "$lock" | grep '^source = { [^g]' | grep -vq 'registry = "http'; then
    check=declared
  fi
  case $check:${UV_LOCKED-1} in lock:0 | lock:false) sync_project "$@" ${skip:+--no-install-package raftsman}; return ;; esac
  unset UV_LOCKED
  list_sources "$root"
  locked_packages | cut -d' ' -f2- | sort -u >$_own/indexes
  if [ "$check" = lock ] && ! check_lock "$@"; then
    fail "$lock is out of date, or cannot be checked; run uv lock, or add -e UV_FROZEN=1" ": $(uv_error)"
  fi
  install_mirrored "$@" $selection
  sync_project --frozen "$@" ${skip:+--no-install-package raftsman}
  [ "$check" != declared ] || [ ! "$declared" ] || check_frozen
}
