#!/usr/bin/env bash
# Runs seeds of every range of the simulation, and for the last fifth of the time those of the decision simulator.
#   new_seeds.sh DIR MINUTES OFFSET [FLAG...]    DIR has both simulators; an empty OFFSET is drawn at random; FLAGs are for sim-seeds
set -euo pipefail
directory=${1:?usage: new_seeds.sh DIR MINUTES OFFSET [FLAG...]}
minutes=$2
# The tests and the planted bugs use the start of each range.
offset=${3:-$(shuf -n 1 -i 10000-999999)}
shift 3
decision_minutes=$((minutes / 5))
hint="to repeat this run: make sim OFFSET=$offset MINUTES=$minutes"

echo "$hint"
status=0
"$directory/sim-seeds" run --offset "$offset" --minutes $((minutes - decision_minutes)) "$@" || status=1
if [ "$decision_minutes" -gt 0 ] && ! "$directory/sim-decisions" run --from $((offset * 1000)) --minutes "$decision_minutes"; then
  echo "to replay one of the decision simulator's seeds: make sim-decisions SEED=n"
  status=1
fi
echo "$hint"
exit "$status"
