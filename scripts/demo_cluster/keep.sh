# shellcheck shell=bash
# Hands a running demo cluster over to the user. Each printed command works alone, in a new shell and in any directory.
declare top work raftsman grpcurl runner has_image

# For --logs and --stop.
save_state() {
  declare -p runner has_image raftsman grpcurl PATH KUBECONFIG RAFTSMAN_{CACHE,IMAGE,PORT_A,PORT_B,PORT_C} \
    COMPOSE_{FILE,PROJECT_NAME} XDG_CACHE_HOME "${!DOCKER_@}" >"$work/demo.env"
}

# For the user's shell. D is the name that the failover tutorial uses.
write_shell_settings() {
  local kubectl
  kubectl=$(command -v kubectl) || kubectl=$RAFTSMAN_PEERS/kubectl
  mkdir "$work/bin"
  ln -s "$raftsman" "$work/bin/raftsman"
  ln -s "$grpcurl" "$work/bin/grpcurl"
  ln -s "$kubectl" "$work/bin/kubectl"
  cat >"$work/env" <<EOF
D=${work@Q}
export KUBECONFIG="\$D/admin.kubeconfig" PATH="\$D/bin:\$PATH"
unset RAFTSMAN_KUBECONFIG
EOF
}

# Building kubectl can take minutes, so only the command that uses it installs it.
install_kubectl_command() {
  [ ! -x "$work/bin/kubectl" ] || return 0
  printf 'RAFTSMAN_PEERS=%q %q kubectl && ' "$RAFTSMAN_PEERS" "$top/scripts/peers.sh"
}

keep_cluster() {
  local connect
  # shellcheck disable=SC2016 # The user's shell expands it.
  local call='grpcurl -cacert "$D/ca.crt" -cert "$D/admin.crt" -key "$D/admin.key"'
  save_state
  write_shell_settings
  printf -v connect '. %q;' "$work/env"
  step "The cluster is still running, at 127.0.0.1:$RAFTSMAN_PORT_A, $RAFTSMAN_PORT_B and $RAFTSMAN_PORT_C"
  echo "To use it:     $connect raftsman status"
  echo "With kubectl:  $connect $(install_kubectl_command)kubectl get jobs"
  printf 'To submit:     %s < %q\n' "$connect $call -d @ 127.0.0.1:$RAFTSMAN_PORT_A raftsman.v1.JobService/Create" \
    "$top/deploy/grpc/echo.json"
  echo "To watch:      $connect $call 127.0.0.1:$RAFTSMAN_PORT_B raftsman.v1.JobService/Watch"
  printf 'For its logs:  %q --logs %q\n' "$top/scripts/demo_cluster.sh" "$work"
  printf 'To remove it:  %q --stop %q\n' "$top/scripts/demo_cluster.sh" "$work"
}
