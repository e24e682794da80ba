#!/usr/bin/env bash
# Reads one line for each task that started. Fails unless those are exactly the expected tasks, once each.
#   ran_once.sh TASK... <STARTS
set -euo pipefail
: "${1:?usage: ran_once.sh TASK... <STARTS}"
awk -v tasks="$*" '
  { starts[$0]++ }
  END {
    count = split(tasks, expected, " ")
    for (i = 1; i <= count; i++) {
      task = expected[i]
      if (starts[task] != 1) { printf "task %s ran %d times\n", task, starts[task]; failed = 1 }
      delete starts[task]
    }
    for (task in starts) { printf "task %s was not expected\n", task; failed = 1 }
    exit failed
  }' >&2
