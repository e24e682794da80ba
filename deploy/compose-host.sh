#!/usr/bin/env bash
# Connects clients on the host to the cluster of docker-compose.yml, whose servers' names resolve only in its containers.
#
#   compose-host.sh credentials [DIR]   writes admin.kubeconfig with all three servers, and for grpcurl ca.crt, admin.crt
#                                       and admin.key. DIR defaults to the current directory
#   compose-host.sh address [DIR]       prints HOST:PORT of a server that is ready, for grpcurl and kubectl, which take only one
#
# Run `credentials` with the same COMPOSE_PROJECT_NAME and RAFTSMAN_PORT_* as `up`. If RAFTSMAN_ADMIN_KUBECONFIG is set, it
# reads that file instead of the one in a container. `address` tries the servers of DIR/admin.kubeconfig.
set -euo pipefail
dir="${2:-.}"
addresses=("127.0.0.1:${RAFTSMAN_PORT_A:-6443}" "127.0.0.1:${RAFTSMAN_PORT_B:-6444}" "127.0.0.1:${RAFTSMAN_PORT_C:-6445}")
contexts=(raftsman raftsman-b raftsman-c)

fail() { echo "compose-host.sh: $*" >&2; exit 1; }

compose() { "$(dirname "$0")/../scripts/compose.sh" --file "$(dirname "$0")/docker-compose.yml" "$@"; }

field() { sed -n "s/^ *$1-data: //p" <<<"$original"; }

kubeconfig() {
  printf 'apiVersion: v1\nkind: Config\ncurrent-context: raftsman\nclusters:\n'
  for i in 0 1 2; do
    printf -- '- name: %s\n  cluster:\n    certificate-authority-data: %s\n    server: https://%s\n' \
      "${contexts[i]}" "$(field certificate-authority)" "${addresses[i]}"
  done
  echo contexts:
  for name in "${contexts[@]}"; do
    printf -- '- name: %s\n  context:\n    cluster: %s\n    user: admin\n' "$name" "$name"
  done
  sed -n '/^users:/,$p' <<<"$original"
}

credentials() {
  for file in admin.kubeconfig ca.crt admin.crt admin.key; do
    [ ! -e "$dir/$file" ] || fail "$dir/$file exists; remove it, or name another directory"
  done
  if [ -n "${RAFTSMAN_ADMIN_KUBECONFIG:-}" ]; then
    original=$(<"$RAFTSMAN_ADMIN_KUBECONFIG")
  else
    for server in server-a server-b server-c; do
      original=$(compose exec -T "$server" cat /var/lib/raftsman/admin.kubeconfig </dev/null) && break
    done
  fi
  [ -n "$(field client-key)" ] || fail "no server has a kubeconfig; start the cluster, and wait until it is ready"
  umask 077
  mkdir -p "$dir"
  kubeconfig >"$dir/admin.kubeconfig"
  field certificate-authority | base64 -d >"$dir/ca.crt"
  field client-certificate | base64 -d >"$dir/admin.crt"
  field client-key | base64 -d >"$dir/admin.key"
  echo "Wrote admin.kubeconfig, ca.crt, admin.crt and admin.key to $dir" >&2
}

address() {
  [ -f "$dir/ca.crt" ] || fail "$dir/ca.crt does not exist; run \`compose-host.sh credentials $dir\` first"
  if [ -f "$dir/admin.kubeconfig" ]; then
    mapfile -t addresses < <(sed -n 's|^ *server: https://||p' "$dir/admin.kubeconfig")
  fi
  local errors=
  for address in "${addresses[@]}"; do
    if error=$(curl -fsS --noproxy '*' --max-time 5 --cacert "$dir/ca.crt" "https://$address/readyz" 2>&1); then
      echo "$address"
      return
    fi
    errors+="; $address: $error"
  done
  fail "no server is ready$errors"
}

case "$#:${1:-}" in
  [12]:credentials) credentials ;;
  [12]:address) address ;;
  *) echo "usage: compose-host.sh credentials|address [DIR]" >&2; exit 2 ;;
esac
