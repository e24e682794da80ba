# A whole cluster on one machine: three servers, three agents, and a one-shot container that creates their credentials.
#
#   make images && docker-compose -f deploy/docker-compose.yml up -d
#   docker-compose -f deploy/docker-compose.yml run --rm --entrypoint cat pki /admin/admin.kubeconfig > admin.kubeconfig
#   KUBECONFIG=admin.kubeconfig kubectl get nodes
#
# The servers' APIs are at 127.0.0.1:6443, 6444 and 6445. Each server and agent sees only its own credentials. Those of
# admins and of a metrics scraper are in the volume `admin`.

x-server: &server
  image: ${RAFTSMAN_IMAGE:-raftsman}
  restart: unless-stopped
  # Time to transfer leadership.
  stop_grace_period: 30s
  depends_on:
    pki:
      condition: service_completed_successfully

x-server-environment: &server-environment
  RAFTSMAN_INITIAL_CLUSTER: a=https://server-a:2380,b=https://server-b:2380,c=https://server-c:2380
  RAFTSMAN_PKI_DIR: /etc/raftsman
  RAFTSMAN_LISTEN_METRICS: 0.0.0.0:9090

x-agent: &agent
  image: ${RAFTSMAN_IMAGE:-raftsman}
  command: ["agent"]
  restart: unless-stopped
  # The agent creates mounts and cgroups for its own containers. With cgroup v2 (/sys/fs/cgroup/cgroup.controllers exists),
  # Docker exposes the host's cgroups only with "default-cgroupns-mode": "host" in its daemon.json.
  cap_add: [SYS_ADMIN]
  security_opt: ["seccomp:unconfined", "apparmor:unconfined"]
  # Reaps orphaned processes.
  init: true
  depends_on: [server-a, server-b, server-c]

x-agent-environment: &agent-environment
  RAFTSMAN_SERVER: https://server-a:6443,https://server-b:6443,https://server-c:6443
  RAFTSMAN_KUBECONFIG: /etc/raftsman/node.kubeconfig
  RAFTSMAN_AGENT_LISTEN_METRICS: 0.0.0.0:9090
  # A plain Debian replaces every image, so that the cluster needs no registry. Without it images are pulled.
  RAFTSMAN_IMAGE_ROOT: "*=/opt/pod-root"
  # A laptop's disk may be nearly full. With Kubernetes' default thresholds the node would then reject Pods.
  RAFTSMAN_EVICTION_HARD: memory.available<100Mi,nodefs.available<1Gi

services:
  pki:
    image: ${RAFTSMAN_IMAGE:-raftsman}
    entrypoint: ["/bin/sh", "-ec"]
    command:
      - |
        # A second `up` keeps the credentials of the first.
        [ ! -e /admin/admin.kubeconfig ] || exit 0
        rm -rf /tmp/pki
        raftsman pki create --out /tmp/pki --node agent-1 --node agent-2 --node agent-3 \
          --server a=127.0.0.1,server-a --server b=server-b --server c=server-c
        for member in a b c; do cp -a /tmp/pki/$$member/. /server-$$member/; done
        for agent in 1 2 3; do cp -a /tmp/pki/node-agent-$$agent.kubeconfig /agent-$$agent/node.kubeconfig; done
        cp -a /tmp/pki/ca.crt /tmp/pki/store-ca.key /tmp/pki/admin.token /tmp/pki/monitoring.token /admin/
        cp -a /tmp/pki/admin.kubeconfig /admin/
    volumes:
      - server-a-pki:/server-a
      - server-b-pki:/server-b
      - server-c-pki:/server-c
      - agent-1-pki:/agent-1
      - agent-2-pki:/agent-2
      - agent-3-pki:/agent-3
      - admin:/admin

  server-a:
    <<: *server
    command: ["server", "--name", "a", "--advertise-client", "https://server-a:2379"]
    environment: *server-environment
    ports: ["127.0.0.1:${RAFTSMAN_PORT_A:-6443}:6443"]
    volumes: ["server-a:/var/lib/raftsman", "server-a-pki:/etc/raftsman:ro"]

  server-b:
    <<: *server
    command: ["server", "--name", "b", "--advertise-client", "https://server-b:2379"]
    environment: *server-environment
    ports: ["127.0.0.1:${RAFTSMAN_PORT_B:-6444}:6443"]
    volumes: ["server-b:/var/lib/raftsman", "server-b-pki:/etc/raftsman:ro"]

  server-c:
    <<: *server
    command: ["server", "--name", "c", "--advertise-client", "https://server-c:2379"]
    environment: *server-environment
    ports: ["127.0.0.1:${RAFTSMAN_PORT_C:-6445}:6443"]
    volumes: ["server-c:/var/lib/raftsman", "server-c-pki:/etc/raftsman:ro"]

  agent-1:
    <<: *agent
    environment: {<<: *agent-environment, RAFTSMAN_NODE_NAME: agent-1}
    volumes: ["agent-1:/var/lib/raftsman", "agent-1-pki:/etc/raftsman:ro", "/sys/fs/cgroup:/sys/fs/cgroup"]

  agent-2:
    <<: *agent
    environment: {<<: *agent-environment, RAFTSMAN_NODE_NAME: agent-2}
    volumes: ["agent-2:/var/lib/raftsman", "agent-2-pki:/etc/raftsman:ro", "/sys/fs/cgroup:/sys/fs/cgroup"]

  agent-3:
    <<: *agent
    environment: {<<: *agent-environment, RAFTSMAN_NODE_NAME: agent-3}
    volumes: ["agent-3:/var/lib/raftsman", "agent-3-pki:/etc/raftsman:ro", "/sys/fs/cgroup:/sys/fs/cgroup"]

volumes:
  server-a:
  server-b:
  server-c:
  agent-1:
  agent-2:
  agent-3:
  server-a-pki:
  server-b-pki:
  server-c-pki:
  agent-1-pki:
  agent-2-pki:
  agent-3-pki:
  admin:
