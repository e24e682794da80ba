#!/usr/bin/env bash
set -euo pipefail
exec java -XX:TieredStopAtLevel=1 -cp "$PREFIX/lib/*" "$SOURCE/Check.java"
