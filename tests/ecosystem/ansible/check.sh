#!/usr/bin/env bash
# k8s_cp ends its upload by closing the connection. The files must be complete when the next task runs.
set -euo pipefail
echo 'a small file' >small
head -c 20000000 /dev/urandom >large
sha256sum small large >sums
LC_ALL=C.UTF-8 exec ansible-playbook --inventory localhost, --connection local "$SOURCE/playbook.yaml"
