#!/usr/bin/env bash
# Installs the libraries that the programs of tests/go/clients use under target/clients, in their pinned versions.
# Needs Python 3.15 with venv, and Node.js 26 with npm.
set -euo pipefail
cd "$(dirname "$0")/.."
from=tests/go/clients/testdata
to=target/clients

mkdir -p "$to/node"
python3 -m venv "$to/python"
"$to/python/bin/pip" install --quiet --disable-pip-version-check --no-deps --no-compile -r "$from/requirements.txt"
cp "$from/package.json" "$from/package-lock.json" "$to/node"
(cd "$to/node" && npm ci --ignore-scripts --no-audit --no-fund --loglevel=error)
