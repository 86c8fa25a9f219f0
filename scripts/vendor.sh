#!/usr/bin/env bash
# Copies all dependencies into the tree, for a build without a network: that of the Dockerfile, or
#   cargo build --release --locked --offline --config vendor/config.toml
set -euo pipefail
cd "$(dirname "$0")/.."

config="$(cargo vendor --locked --versioned-dirs vendor)"
echo "$config" >vendor/config.toml
(cd tests/go/tools && go mod vendor)
