# shellcheck shell=sh disable=SC2034,SC2086,SC2154 # The parts share variables, and the paths in /.task have no spaces.
# Runs uv on the cache that the node's tasks share. Only this part knows the layout of that cache.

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

# Whether uv has created only the versions of its buckets that `mutable` and `isolate_builds` were tested with.
has_known_layout() {
  for bucket in "$_uv"/wheels-v* "$_uv"/sdists-v*; do
    case ${bucket##*/} in 'wheels-v*' | wheels-v[678] | sdists-v9 | sdists-v1[01]) ;; *) return 1 ;; esac
  done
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
  shared_uv "$@" || installation_failed
}

# The first run leaves out what is installed, which would lose its locked version. The second covers those that were replaced
# anyway, and those that another Job has cached in the meantime. In an empty cache, only the first run reveals the layout.
install() {
  before=$(installed)
  checked=$(mutable | grep -vxF "$(echo "$before" | cut -d- -f1)")
  revalidate "$checked" "$@"
  missed=$(installed | grep -vxF "$before" | cut -d- -f1)
  if [ "$_uv" = $_own/uv ] || has_known_layout; then
    missed=$(echo "$missed" | grep -xF "$(mutable)" | grep -vxF "$checked")
  fi
  [ ! "$missed" ] || revalidate "$missed" "$@"
}

# uv detects a change by ctime, which two uploads can have in common, so each set of uploaded packages gets its own cache.
# The ctime also differs in each task, so `hashed` saves a directory of uploaded wheels from being unpacked every time.
# /work/.raftsman belongs to the executor.
hash_uploads() {
  printf '%s\n' "$RAFTSMAN_WORK_VOLUMES" >$_own/list
  set -- -path /work/.raftsman -prune -o
  while IFS= read -r file; do set -- "$@" -path "$file" -prune -o; done <$_own/list
  sums=$(find -H /work -xdev "$@" -type f \( -name '*.whl' -o -name '*-[0-9]*.tar.gz' \) -exec sha256sum {} + 2>/dev/null | sort)
  [ "$sums" ] || return
  _uv=$_uv-$(printf %s "$sums" | sha256sum | head -c 32)
  links=$(cd "${UV_FIND_LINKS:-/}" 2>/dev/null && pwd)
  hashed=$(printf %s "$sums" | sed -nE "s,.*  $links/([^/-]*)-([^/-]*-)[^/]*whl$,/\1/\2,p" 2>/dev/null | normalize)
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
