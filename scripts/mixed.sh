#!/usr/bin/env bash
# Moves clusters and data between etcd and rusd, for longer than .ci/run does.
#
#   scripts/mixed.sh matrix [ROUNDS]         each kind of member in each role under each fault; 72 rounds are one pass
#   scripts/mixed.sh linearizable [RUNS]     thirty faults, one after the other, on two new clusters in each run
#   scripts/mixed.sh in-place [PATTERN]      adopts, reverts and adopts again, with each etcd version; PATTERN selects cells
#   scripts/mixed.sh guide                   the commands of docs/guides/migrate.md
#   scripts/mixed.sh round-trips [KEYS]      takes a snapshot of a million keys from each version of etcd to rusd and back
#   scripts/mixed.sh bench [FLAGS]           adoption and revert against restarts: -keys 1000000 -rounds 1 -rate 1000
#   scripts/mixed.sh bench-replace           what clients notice of replacing the members at 1,000 puts a second
#
# RUSD_BIN names the server, with rusdutl and rusdctl beside it. The default is a release build.
set -euo pipefail
cd "$(dirname "$0")/.."

suite=./mixed
case "${1:-}" in
    matrix) what=(-v -run TestMatrix) && export RUSD_TEST_SIZE="${2:-216}" ;;
    linearizable) what=(-v -run TestLinearizable "-count=${2:-3}") && export RUSD_TEST_SIZE=3 ;;
    in-place) what=(-v -run "TestInPlace/${2:-.}") ;;
    guide) what=(-v -run TestGuide) ;;
    round-trips) suite=./backup what=(-v -parallel 1 -run FromEtcdToRusdAndBack -keys "${2:-1000000}") ;;
    bench) what=(-run '^$' -bench InPlace -benchtime 1x "${@:2}") ;;
    bench-replace) what=(-run '^$' -bench Moving -benchtime 1x) ;;
    *) sed -n '2,/^set /s/^# \?//p' "scripts/${0##*/}" >&2 && exit 2 ;;
esac
[[ -x target/go-bin/etcd ]] || scripts/tools.sh etcd
[[ -x target/go-bin/etcd-3.6 ]] || scripts/tools.sh older-etcd
[[ "$1" != in-place || -x target/go-bin/etcd-3.5.21 ]] || scripts/tools.sh etcd-patches
[[ -n "${RUSD_BIN:-}" ]] || cargo build --release --locked
[[ "$1" == guide || "$1" == round-trips || "$1" == bench* ]] || cargo build --locked -p rusd-history
exec go -C tests/go test "$suite" -count=1 -timeout 6h "${what[@]}"
