# shellcheck shell=sh disable=SC2034,SC2086,SC2154 # The parts share variables, and the paths in /.task have no spaces.
# Creates the virtual environment.

# An older uv installs many projects correctly, so it is blamed only if the setup fails.
check_uv_version() {
  found=$(uv --version | cut -d' ' -f2)
  [ "$(printf '%s\n' 0.12.21 "$found" | sort -t. -k1,1n -k2,2n -k3,3n | head -n 1)" = 0.12.21 ] ||
    echo "--python needs uv 0.12.21 or later, but the image has uv $found; update it, or use the default image." \
      "$(on_host 'a newer uv')" >$_own/old-uv
}

create() {
  if ! shared_uv venv -q --no-project $VIRTUAL_ENV; then
    uv python find --no-cache --no-config --no-project "$UV_PYTHON" >/dev/null 2>&1 &&
      fail 'cannot create the virtual environment' ": $(head -c 1000 $_own/log)"
    fail "--python asks for Python $UV_PYTHON, but the image has $(python3 -V 2>/dev/null || echo none); change --python or --image. \
$(on_host "Python $UV_PYTHON")"
  fi
  share_bytecode "$($VIRTUAL_ENV/bin/python -ISc 'import os; print(os.path.dirname(os.__file__))')" "stdlib-$UV_PYTHON"
}

# Without these, `pip install` would run the image's pip, and install where the environment does not look. A real pip wins.
# uv rejects symlinks together with --no-cache-dir.
add_pip() {
  [ -e $VIRTUAL_ENV/bin/pip ] && return
  for site in "$VIRTUAL_ENV"/lib/*/site-packages; do
    printf '%s\n' \
      '"""Runs uv pip. For the real pip, add it to your dependencies."""' \
      'import os, sys' \
      'if __name__ == "__main__":' \
      '    words = ["--version"] if sys.argv[1:] in (["-V"], ["--version"]) else ["pip", *sys.argv[1:]]' \
      '    os.execvpe("uv", ["uv", *words], {**os.environ, "VIRTUAL_ENV": sys.prefix, "UV_LINK_MODE": "copy"})' >"$site/pip.py"
  done
  printf '#!/bin/sh\nexec %s -m pip "$@"\n' $VIRTUAL_ENV/bin/python >$VIRTUAL_ENV/bin/pip
  chmod +x $VIRTUAL_ENV/bin/pip && ln -s pip $VIRTUAL_ENV/bin/pip3
}

# For a task without packages, copying an empty environment takes a fraction of the time that uv needs.
create_empty() {
  empty=/cache/raftsman/empty-$(echo "$UV_PYTHON:$UV_VENV_SEED:$PATH:$RAFTSMAN_PYTHON_SETUP" | cksum)
  [ -x "$empty/venv/bin/python" ] && [ -s "$empty/venv/pyvenv.cfg" ] && cp -RP "$empty"/* $_own && return
  create
  add_pip
  rm -f $VIRTUAL_ENV/bin/*activate?* $VIRTUAL_ENV/bin/*.bat
  new=$(mktemp -d "$empty-XXXXXX") || return
  { cp -RP $VIRTUAL_ENV $_own/bytecode "$new" && ln -sn "$new" "$empty"; } 2>/dev/null || rm -rf "$new"
}

# The import's own error names only the library.
warn_of_opencv() {
  for info in "$VIRTUAL_ENV"/lib/*/site-packages/opencv*_python-*.dist-info; do
    [ -d "$info" ] || return
    $VIRTUAL_ENV/bin/python -ISc 'import ctypes; ctypes.CDLL("libGL.so.1")' 2>/dev/null && return
    name=$(echo "${info##*/}" | cut -d- -f1 | tr _ -)
    echo "raftsman: $name needs libGL.so.1, which the image lacks; depend on $name-headless instead" >&2
  done
}
