#!/usr/bin/env bash
# Moves the debug symbols of built programs into PROGRAM.debug beside each. A backtrace has names
# and line numbers wherever that file lies beside the program.
set -euo pipefail
for program in "$@"; do
  objcopy --only-keep-debug --compress-debug-sections "$program" "$program.debug"
  # As a new file, for cargo has the same one under another name and needs it whole.
  objcopy --strip-all --add-gnu-debuglink="$program.debug" "$program" "$program.stripped"
  mv "$program.stripped" "$program"
done
