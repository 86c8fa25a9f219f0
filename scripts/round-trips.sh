#!/usr/bin/env bash
# Takes a million keys, or as many as the argument says, from each version of etcd to rusd and back.
set -euo pipefail
cd "$(dirname "$0")/.."

scripts/go-tools.sh >/dev/null
scripts/internal/older-etcd.sh
if [[ -z "${RUSD_BIN:-}" ]]; then
    cargo build --release --locked
fi
exec go -C tests/go test ./backup -v -count=1 -parallel 1 -timeout 1h -run FromEtcdToRusdAndBack -keys "${1:-1000000}"
