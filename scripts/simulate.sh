#!/usr/bin/env bash
# Simulates clusters, optimised and on all processors, and fails if a seed breaks a promise.
#
#   scripts/simulate.sh                                5,000 seeds
#   scripts/simulate.sh --seed 5001 --seeds 1000000    any others
set -euo pipefail
cd "$(dirname "$0")/.."

# Naming the default packages gives dependencies the features of the release build, so they are not compiled again.
cargo build --release --locked -p rusd -p rusdctl -p rusd-simulation --bin rusd-simulation
exec "${CARGO_TARGET_DIR:-target}/release/rusd-simulation" --seeds 5000 "$@"
