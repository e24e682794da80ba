# shellcheck shell=bash
# A watch of the Job's Pods that is cut, resumed on another server, and verified.
declare top work grpcurl
declare -A ports

PODS='"namespace": "default", "labelSelector": "batch.kubernetes.io/job-name=tasks"'
watch_pid=''

# Call this before the Job is submitted.
record_first_revision() {
  first_revision=$(rpc PodService/List <<<"{$PODS}" | jq -er .metadata.resourceVersion)
}

# Prints the revision of the last change to a Pod, and fails unless that is after the given one.
pods_changed_after() { # REVISION
  rpc PodService/List <<<"{$PODS}" | jq -e "[.items[].metadata.resourceVersion | tonumber] | max | select(. > $1)"
}

open_watch() { # SERVER REVISION
  watch_server=$1
  watch_revision=$2
  : >"$work/watch.json"
  "$grpcurl" -keepalive-time 10 -cacert "$work/ca.crt" -cert "$work/admin.crt" -key "$work/admin.key" \
    -d "{$PODS, \"resourceVersion\": \"$2\"}" "127.0.0.1:${ports[$1]}" \
    raftsman.v1.PodService/Watch </dev/null >"$work/watch.json" 2>"$work/watch.log" &
  watch_pid=$!
}

watch_has_ended() { ! kill -0 "$watch_pid" 2>/dev/null; }

stop_watch() {
  [ -n "$watch_pid" ] || return 0
  kill "$watch_pid" 2>/dev/null || true
  wait "$watch_pid" || true
  watch_pid=''
}

# grpcurl may be in the middle of the last message.
messages() { jq -c . "$work/watch.json" 2>/dev/null || true; }
reached_revision() { messages | jq -rs "last.revision // $watch_revision"; }

# Appends the events to the file, except those of a partial revision, which a resumed watch sends again.
close_watch() { # FILE
  stop_watch
  watch_revision=$(reached_revision)
  messages | jq -r --argjson reached "$watch_revision" '
    .events[]? | .pod.metadata as $pod | select($pod and ($pod.resourceVersion | tonumber) <= $reached) |
    [$pod.resourceVersion, .type, $pod.annotations["batch.kubernetes.io/job-completion-index"], .pod.status.phase] | @tsv' >>"$1"
}

# Waits until the watch has reached the revision. A server ends its watches if an election takes long.
follow_watch() { # FILE REVISION
  local deadline=$((SECONDS + 120))
  until [ "$(reached_revision)" -ge "$2" ]; do
    [ "$SECONDS" -lt "$deadline" ] || fail "the watch on $watch_server did not reach revision $2: $(<"$work/watch.log")"
    if watch_has_ended; then
      close_watch "$1"
      open_watch "$watch_server" "$watch_revision"
    fi
    sleep 0.5
  done
}

start_watch() { # SERVER
  step "Watching the Job's Pods on $1"
  echo "\$ grpcurl ... -d '{..., \"resourceVersion\": \"$first_revision\"}' 127.0.0.1:${ports[$1]} raftsman.v1.PodService/Watch"
  open_watch "$1" "$first_revision"
  follow_watch "$work/events" $((first_revision + 1))
}

resume_watch() { # SERVER
  retry 60 "the kill to cut the watch" watch_has_ended
  close_watch "$work/events"
  events_before=$(wc -l <"$work/events")
  echo "The watch was cut at revision $watch_revision, after $events_before events."
  # Without events in the gap, a watch that ignored the revision would pass too.
  retry 120 "a Pod to change" pods_changed_after "$watch_revision" >/dev/null
  echo "Pods have changed since. Resuming it on $1 from revision $watch_revision."
  open_watch "$1" "$watch_revision"
}

events_until() { awk -v last="$2" '$1 <= last' "$1"; } # FILE REVISION

verify_watch() { # THIRD_SERVER TASK...
  local last total
  step "Comparing the resumed watch with the history on $1"
  last=$(retry 60 "the Pods" pods_changed_after "$first_revision")
  follow_watch "$work/events" "$last"
  close_watch "$work/events"
  open_watch "$1" "$first_revision"
  follow_watch "$work/history" "$last"
  close_watch "$work/history"
  diff <(events_until "$work/history" "$last") <(events_until "$work/events" "$last") >&2 ||
    fail "the watch missed (<) or added (>) these events"
  # These two do not rely on any server's history.
  awk '$2 == "ADDED" { print $3 }' "$work/events" | "$top/scripts/ran_once.sh" "${@:2}" ||
    fail "the watch did not show one new Pod for each task"
  awk '$4 == "Succeeded" { print $3 }' "$work/events" | sort -u | "$top/scripts/ran_once.sh" "${@:2}" ||
    fail "the watch did not show each task succeed"
  total=$(wc -l <"$work/events")
  echo "The watch missed no event and repeated none: $events_before before the kill, and $((total - events_before)) after it."
}
