#!/usr/bin/env bash
# Clusters of etcd and rusd members, for longer than .ci/run tries them.
#
#   scripts/mixed.sh matrix [ROUNDS]         each kind of member in each role under each fault; 72 rounds are one pass
#   scripts/mixed.sh linearizable [RUNS]     thirty faults, one after the other, on two new clusters in each run
#   scripts/mixed.sh in-place [PATTERN]      adopts, reverts and adopts again, with each etcd version; PATTERN selects cells
#   scripts/mixed.sh guide                   the commands of docs/migrate.md
#   scripts/mixed.sh bench [FLAGS]           adoption and revert against restarts: -keys 1000000 -rounds 1 -rate 1000
#   scripts/mixed.sh bench-replace           what clients notice of replacing the members at 1,000 puts a second
#
# RUSD_BIN names the server, with rusdutl and rusdctl beside it. The default is a release build.
set -euo pipefail
cd "$(dirname "$0")/.."

case "${1:-}" in
    matrix) what=(-v -run TestMatrix) && export RUSD_TEST_ROUNDS="${2:-216}" ;;
    linearizable) what=(-v -run TestLinearizable "-count=${2:-3}") && export RUSD_TEST_CYCLES=3 ;;
    in-place) what=(-v -run "TestInPlace/${2:-.}") ;;
    guide) what=(-v -run TestGuide) ;;
    bench) what=(-run '^$' -bench InPlace -benchtime 1x "${@:2}") ;;
    bench-replace) what=(-run '^$' -bench Moving -benchtime 1x) ;;
    *) sed -n '2,11s/^# \?//p' "scripts/${0##*/}" >&2 && exit 2 ;;
esac
[[ -x target/go-bin/etcd ]] || scripts/go-tools.sh
[[ -x target/go-bin/etcd-3.6 ]] || scripts/internal/older-etcd.sh
[[ "$1" != in-place || -x target/go-bin/etcd-3.5.21 ]] || scripts/internal/older-etcd.sh all
[[ -n "${RUSD_BIN:-}" ]] || cargo build --release --locked
[[ "$1" == guide || "$1" == bench* ]] || cargo build --locked -p rusd-history
exec go -C tests/go test ./mixed -count=1 -timeout 6h "${what[@]}"
