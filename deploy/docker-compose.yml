# A whole cluster on one machine: three servers and three agents. server-a starts it, and the others join with its tokens.
#
#   make images && docker compose -f deploy/docker-compose.yml up -d
#   docker compose -f deploy/docker-compose.yml exec server-a raftsman status
#
# It needs Compose 2.15 or newer. Without that, as on Debian 12, use scripts/compose.sh instead of `docker compose`.
# The servers' APIs are at 127.0.0.1:6443, 6444 and 6445. `deploy/compose-host.sh credentials` writes a kubeconfig for them.
# Each token has its own volume, because the server token gives access to the cluster's keys and agents must not see it.

x-server: &server
  image: ${RAFTSMAN_IMAGE:-raftsman}
  restart: unless-stopped
  # Time to transfer leadership.
  stop_grace_period: 30s

x-server-environment: &server-environment
  RAFTSMAN_LISTEN_METRICS: 0.0.0.0:9090
  # Passed on if it is set. Raise it, for example to 500ms, if the servers lose their leader on an overloaded machine.
  RAFTSMAN_HEARTBEAT_INTERVAL:

# After the first start, a server or agent uses the credentials in its data directory instead.
x-join-environment: &join-environment
  RAFTSMAN_JOIN: https://server-a:6443
  RAFTSMAN_TOKEN_FILE: /run/token/token
  RAFTSMAN_WAIT_FOR_TOKEN_FILE: "true"
  RAFTSMAN_JOIN_TIMEOUT: 5m

x-agent: &agent
  image: ${RAFTSMAN_IMAGE:-raftsman}
  command: ["agent"]
  restart: unless-stopped
  # The agents create their Pods' cgroups in the host's /raftsman, named by Pod UID. With cgroup v2, Docker's default is a
  # private cgroup namespace, out of which no process can be moved.
  cgroup: host
  # SYS_ADMIN is for mounts, namespaces and the eBPF device filter. SYS_PTRACE is for joining the namespaces of a container.
  # NET_ADMIN and forwarding are for the Pod network, which stays inside the container's network namespace.
  cap_add: [SYS_ADMIN, SYS_PTRACE, NET_ADMIN]
  sysctls: {net.ipv4.ip_forward: 1}
  security_opt: ["seccomp:unconfined", "apparmor:unconfined"]
  # Reaps orphaned processes.
  init: true
  depends_on: [server-a, server-b, server-c]

x-agent-environment: &agent-environment
  <<: *join-environment
  RAFTSMAN_AGENT_LISTEN_METRICS: 0.0.0.0:9090
  # A plain Debian replaces every image, so that the cluster needs no registry. Without it images are pulled.
  RAFTSMAN_IMAGE_ROOT: "*=/opt/pod-root"
  # A laptop's disk may be nearly full. With Kubernetes' default thresholds the node would then reject Pods.
  RAFTSMAN_EVICTION_HARD: memory.available<100Mi,nodefs.available<1Gi

services:
  server-a:
    <<: *server
    command: ["server", "--init", "--name", "a", "--advertise-address", "server-a"]
    environment:
      <<: *server-environment
      RAFTSMAN_SERVER_TOKEN_FILE: /run/server-token/token
      RAFTSMAN_AGENT_TOKEN_FILE: /run/agent-token/token
    ports: ["127.0.0.1:${RAFTSMAN_PORT_A:-6443}:6443"]
    volumes: ["server-a:/var/lib/raftsman", "server-token:/run/server-token", "agent-token:/run/agent-token"]

  server-b:
    <<: *server
    command: ["server", "--name", "b", "--advertise-address", "server-b"]
    environment: {<<: [*server-environment, *join-environment]}
    ports: ["127.0.0.1:${RAFTSMAN_PORT_B:-6444}:6443"]
    volumes: ["server-b:/var/lib/raftsman", "server-token:/run/token:ro"]
    depends_on: [server-a]

  server-c:
    <<: *server
    command: ["server", "--name", "c", "--advertise-address", "server-c"]
    environment: {<<: [*server-environment, *join-environment]}
    ports: ["127.0.0.1:${RAFTSMAN_PORT_C:-6445}:6443"]
    volumes: ["server-c:/var/lib/raftsman", "server-token:/run/token:ro"]
    depends_on: [server-a]

  agent-1:
    <<: *agent
    environment: {<<: *agent-environment, RAFTSMAN_NODE_NAME: agent-1}
    volumes: ["agent-1:/var/lib/raftsman", "agent-token:/run/token:ro", "/sys/fs/cgroup:/sys/fs/cgroup"]

  agent-2:
    <<: *agent
    environment: {<<: *agent-environment, RAFTSMAN_NODE_NAME: agent-2}
    volumes: ["agent-2:/var/lib/raftsman", "agent-token:/run/token:ro", "/sys/fs/cgroup:/sys/fs/cgroup"]

  agent-3:
    <<: *agent
    environment: {<<: *agent-environment, RAFTSMAN_NODE_NAME: agent-3}
    volumes: ["agent-3:/var/lib/raftsman", "agent-token:/run/token:ro", "/sys/fs/cgroup:/sys/fs/cgroup"]

volumes:
  server-a:
  server-b:
  server-c:
  agent-1:
  agent-2:
  agent-3:
  server-token:
  agent-token:
