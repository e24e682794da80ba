# docker-compose.yml has these settings itself. This file remains for commands that name it.
services:
  agent-1: {cgroup: host}
  agent-2: {cgroup: host}
  agent-3: {cgroup: host}
