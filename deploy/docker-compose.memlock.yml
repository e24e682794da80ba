# Add this to docker-compose.yml for Jobs that pin memory, as RDMA and NCCL do. It is a separate file because a rootless or
# nested Docker engine cannot raise the limit, and would not start the agents.
services:
  agent-1: {ulimits: {memlock: -1}}
  agent-2: {ulimits: {memlock: -1}}
  agent-3: {ulimits: {memlock: -1}}
