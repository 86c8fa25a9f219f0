#!/usr/bin/env bash
# Holds the engine `store` to its bound on memory: see crates/store/examples/soak.rs. Needs 1.5 GB of disk and no port,
# and nothing in it depends on speed, so it may run beside anything.
#
#   scripts/store-soak.sh        20 minutes
#   scripts/store-soak.sh 120    so many seconds
set -euo pipefail
cd "$(dirname "$0")/.."

target="${CARGO_TARGET_DIR:-target}"
cargo build --release --locked -p store --example soak
exec "$target/release/examples/soak" "$target" "${1:-1200}"
