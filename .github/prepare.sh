#!/usr/bin/env bash
# Prepares a privileged job container on a hosted runner. /tmp and /cache are volumes on the runner's larger disk.
set -euo pipefail

chmod 1777 /tmp
echo RAFTSMAN_CACHE=/cache >>"$GITHUB_ENV"
# Another user owns the checkout.
git config --system --add safe.directory '*'
# The runner's kernel is Ubuntu's, which denies user namespaces to the rootless tests.
restriction=/proc/sys/kernel/apparmor_restrict_unprivileged_userns
if [ -e "$restriction" ]; then echo 0 >"$restriction"; fi
