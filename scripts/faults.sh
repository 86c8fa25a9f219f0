#!/usr/bin/env bash
# Real members whose processes, disks and network fail, for 20 minutes or as many seconds as are given; then all that
# their clients were told is checked. RUSD_TEST_MEMBERS=5 takes five, and RUSD_TEST_SEED repeats a run's choices.
set -euo pipefail
cd "$(dirname "$0")/.."
RUSD_TEST_FAULTS_SECONDS="${1:-1200}" exec cargo test --workspace --locked --test cluster faults_do_not_show -- --nocapture
