# Add this to docker-compose.yml on a host with cgroup v2, where the agents need the host's cgroup namespace. It is a separate
# file because Compose before 2.15 rejects the key.
services:
  agent-1: {cgroup: host}
  agent-2: {cgroup: host}
  agent-3: {cgroup: host}
