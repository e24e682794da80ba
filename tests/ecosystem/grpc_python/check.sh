#!/usr/bin/env bash
# Generates stubs with protoc, as docs/guides/grpc.md describes.
set -euo pipefail
find "$PROTO/raftsman/v1" "$PROTO/raftsman/options.proto" -name '*.proto' -exec \
  python -m grpc_tools.protoc -I "$PROTO" --python_out=. --grpc_python_out=. {} +
find "$PROTO/k8s.io" -name '*.proto' -exec python -m grpc_tools.protoc -I "$PROTO" --python_out=. {} +
PYTHONPATH=$PWD exec python "$SOURCE/check.py"
