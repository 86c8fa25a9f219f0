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
# steps of each seed, and the members' logs if it fails.
set -euo pipefail
cd "$(dirname "$0")/.."

usage() {
    sed -n '2,/^set /s/^# \?//p' "scripts/${0##*/}" >&2
    exit 2
}

mode=${1:-1200}
case $mode in
    relay)
        export RUSD_TEST_SIZE="${2:-1200}"
        exec cargo test --workspace --locked --test cluster faults_do_not_show -- --nocapture
        ;;
    plan) [[ $# == 2 && -n $2 ]] || usage ;;
    seeds) [[ ${2:-} =~ ^[1-9][0-9]*$ && ${3:-$2} =~ ^[1-9][0-9]*$ && ${3:-$2} -ge $2 ]] || usage ;;
    *) [[ $mode =~ ^[1-9][0-9]*$ ]] || usage ;;
esac

target="$(realpath -m "${CARGO_TARGET_DIR:-target}")"
etcd=${ETCD_BIN:-target/go-bin/etcd}
[[ -x $etcd ]] || scripts/tools.sh etcd
[[ -x $etcd-3.6 ]] || scripts/tools.sh older-etcd
[[ -n ${RUSD_BIN:-} ]] || cargo build --release --locked
[[ -x $target/debug/rusd-history ]] || cargo build --locked -p rusd-history
RUSD_BIN="$(realpath -e "${RUSD_BIN:-$target/release/rusd}")"
export RUSD_BIN CARGO_TARGET_DIR=$target

mkdir -p "$target/faults"
out="$(mktemp -d "$target/faults/$(date +%Y%m%d-%H%M%S)-XXX")"
trap 'rm -f "$out/explorer"' EXIT
go -C tests/go test -vet=off -c -o "$out/explorer" ./explorer
: >"$out/failures"
runs=0 failed=0

explore() { # name, flags
    local began=$SECONDS log=$out/$1.log
    runs=$((runs + 1))
    if "$out/explorer" -out="$out" "${@:2}" -test.run '^TestExplore$' -test.v -test.timeout 1h >"$log" 2>&1; then
        echo "$1 passed in $((SECONDS - began)) s"
        return
    fi
    failed=$((failed + 1))
    echo "--- FAIL: $1, see $log"
    { grep -oE '(BROKEN|REPEAT) .*' "$log" || tail -n 20 "$log"; } | tee -a "$out/failures"
}

case $mode in
    plan) explore plan -plan="$2" ;;
    seeds)
        for ((seed = $2; seed <= ${3:-$2}; seed++)); do
            RUSD_TEST_SEED=$seed explore "seed-$seed"
        done
        ;;
    *)
        end=$((SECONDS + mode))
        for ((seed = (RANDOM << 15) + RANDOM; runs == 0 || SECONDS < end; seed++)); do
            RUSD_TEST_SEED=$seed explore "seed-$seed"
        done
        ;;
esac
echo "$failed of $runs runs failed; their steps are in $out"
((failed == 0))
