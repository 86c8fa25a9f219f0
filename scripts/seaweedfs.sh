#!/usr/bin/env bash
# Installs the S3 server SeaweedFS into target/seaweedfs, for tests/go/backup. It needs micromamba.
set -euo pipefail
cd "$(dirname "$0")/.."

prefix=$PWD/target/seaweedfs
if [[ -x $prefix/bin/weed ]]; then
    exit 0
fi
if ! command -v micromamba >/dev/null; then
    echo "micromamba is not installed: the backup test against S3 will be skipped" >&2
    exit 0
fi
micromamba create --yes --quiet --prefix "$prefix" --channel conda-forge seaweedfs=4.18
