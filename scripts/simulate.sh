#!/usr/bin/env bash
# Simulates clusters, optimised and on all processors, and fails if a seed breaks a promise.
#
#   scripts/simulate.sh                                5,000 seeds
#   scripts/simulate.sh --seed 5001 --seeds 1000000    any others
set -euo pipefail
cd "$(dirname "$0")/.."

# Naming the server gives dependencies its features, so that what its build has compiled is used again.
cargo build --release --locked -p rusd -p rusd-simulation --bin rusd-simulation
exec "${CARGO_TARGET_DIR:-target}/release/rusd-simulation" --seeds 5000 "$@"
