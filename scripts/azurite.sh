#!/usr/bin/env bash
# Installs Azurite, the emulator of Azure Storage, into target/azurite, for tests/go/backup. It needs Node with npm.
set -euo pipefail
cd "$(dirname "$0")/.."

[[ -x target/azurite/node_modules/.bin/azurite-blob ]] ||
    npm install --prefix target/azurite --save-exact --ignore-scripts --no-audit --no-fund --loglevel=error azurite@3.38.0
