#!/usr/bin/env bash
set -euo pipefail
NODE_PATH=$PREFIX/node_modules exec node "$SOURCE/check.cjs"
