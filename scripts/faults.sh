#!/usr/bin/env bash
# The fault explorer: real members, clients and operator commands under seeded faults, checked against general rules.
#
#   scripts/faults.sh [SECONDS]          new seeds, for 20 minutes or so many seconds
#   scripts/faults.sh seeds FIRST [LAST] these seeds
#   scripts/faults.sh plan 'STEPS'       the plan that a failure has printed
#   scripts/faults.sh relay [SECONDS]    one long run of tests/cluster, with links that drop and delay; RUSD_TEST_MEMBERS=5
#                                        takes five members, and RUSD_TEST_SEED repeats its choices
#
# RUSD_BIN names the server, with rusdutl and rusdctl beside it. The default is a release build. target/faults keeps the
# steps of each seed, and the members' logs if it fails. These variables are in seconds:
#
#   RUSD_EXPLORE_PATIENCE=60    for a recovery; doctor gets a third of it to notice a fault
#   RUSD_EXPLORE_SLACK=2        between the time that a restore asks for and the point that it gets
#   RUSD_EXPLORE_SHORTEN=300    for shortening the plan of a seed that fails
set -euo pipefail
cd "$(dirname "$0")/.."

usage() {
    sed -n '2,15s/^# \?//p' "scripts/${0##*/}" >&2
    exit 2
}

mode=${1:-1200}
case $mode in
    relay)
        export RUSD_TEST_FAULTS_SECONDS="${2:-1200}"
        exec cargo test --workspace --locked --test cluster faults_do_not_show -- --nocapture
        ;;
    plan) [[ $# == 2 && -n $2 ]] || usage ;;
    seeds) [[ ${2:-} =~ ^[1-9][0-9]*$ && ${3:-$2} =~ ^[1-9][0-9]*$ && ${3:-$2} -ge $2 ]] || usage ;;
    *) [[ $mode =~ ^[1-9][0-9]*$ ]] || usage ;;
esac

target="$(realpath -m "${CARGO_TARGET_DIR:-target}")"
etcd=${ETCD_BIN:-target/go-bin/etcd}
[[ -x $etcd ]] || scripts/go-tools.sh
[[ -x $etcd-3.6 ]] || scripts/internal/older-etcd.sh
[[ -n ${RUSD_BIN:-} ]] || cargo build --release --locked
[[ -x $target/debug/rusd-history ]] || cargo build --locked -p rusd-history
RUSD_BIN="$(realpath -e "${RUSD_BIN:-$target/release/rusd}")"
export RUSD_BIN CARGO_TARGET_DIR=$target

mkdir -p "$target/faults"
out="$(mktemp -d "$target/faults/$(date +%Y%m%d-%H%M%S)-XXX")"
trap 'rm -f "$out/explorer"' EXIT
go -C tests/go test -vet=off -c -o "$out/explorer" ./explorer
export RUSD_EXPLORE_OUT=$out
: >"$out/failures"
runs=0 failed=0

explore() { # name, variable
    local began=$SECONDS log=$out/$1.log
    runs=$((runs + 1))
    if env "$2" "$out/explorer" -test.run '^TestExplore$' -test.v -test.timeout 1h >"$log" 2>&1; then
        echo "$1 passed in $((SECONDS - began)) s"
        return
    fi
    failed=$((failed + 1))
    echo "--- FAIL: $1, see $log"
    { grep -oE '(BROKEN|REPEAT) .*' "$log" || tail -n 20 "$log"; } | tee -a "$out/failures"
}

case $mode in
    plan) explore plan "RUSD_EXPLORE_PLAN=$2" ;;
    seeds)
        for ((seed = $2; seed <= ${3:-$2}; seed++)); do
            explore "seed-$seed" "RUSD_EXPLORE_SEED=$seed"
        done
        ;;
    *)
        end=$((SECONDS + mode))
        for ((seed = (RANDOM << 15) + RANDOM; runs == 0 || SECONDS < end; seed++)); do
            explore "seed-$seed" "RUSD_EXPLORE_SEED=$seed"
        done
        ;;
esac
echo "$failed of $runs runs failed; their steps are in $out"
((failed == 0))
