#!/usr/bin/env bash
# Compares rusd, with each storage engine, and a real etcd 3.7: alternate rounds on this machine, the load from a process
# of its own. Prints a table of all loads with ratios, and one of latencies at fixed rates, counted from when a call was
# due. Writes them with a chart to target/bench/.
#
#   scripts/bench.sh                 the full comparison (about an hour; the machine should be idle)
#   scripts/bench.sh --short         one round of one second a load, small store: to see that it works
#   scripts/bench.sh -only 'put, '   only some rows; any flag of `bench compare` may be given
#   scripts/bench.sh backup          continuous backup, then save and restore of a million keys (or -keys N), instead
#   scripts/bench.sh isolation       a quiet client beside floods, on three members; -memory-limit 256 limits each to 256 MiB
#                                    -only ^spread: only the rows in which both use all members
#                                    -distance zones: with members 2 ms apart, and syncs of 4 ms
#   scripts/bench.sh scale           large data: 10 GB, and 10 million keys (an hour, and 42 GB of disk); -h lists the sizes
#   scripts/bench.sh pods            pods of 15 kB, their pages and compaction, on one member and on three (ten minutes)
#   scripts/bench.sh rollback        rolls back 10,000 of 100,000 keys, on etcd and on rusd (a minute)
#   scripts/bench.sh compaction      twelve compactions of 2 GB, each after 1,000 changes (ten minutes)
#   scripts/bench.sh large-host      idle threads and usable cores with 192 reported CPUs; RUSD_BIN must be linked dynamically
#   scripts/bench.sh usage           the CPU that counting requests by prefix and client costs (a minute)
#   scripts/bench.sh proxy           rusd's gRPC proxy beside etcd's, and what each costs a member (five minutes)
#   scripts/bench.sh -before FILE    another build of rusd beside this one, in the same run
#   scripts/bench.sh soak            ten minutes of 1000 clients with watches, leases and compactions; fails on a stall,
#                                    a failed call, a lost event or memory beyond a bound
#   scripts/bench.sh cost debug      counts the instructions and allocations of a get, a put and a transaction, and fails
#                                    above tests/request-budget.tsv; needs valgrind
#                                    `release` checks the build of scripts/dist.sh; -update 'THE REASON' records the counts
#
# RUSD_BIN and ETCD_BIN name other binaries, BENCH_DIR where the servers keep their data: it should be on the disk to be
# measured, not in memory.
set -euo pipefail
cd "$(dirname "$0")/.."
source scripts/internal/programs.sh

args=()
if [[ ${1:-} == --short ]]; then
    shift
    args=(-rounds 1 -duration 1s -keys 10000 -big-keys 20000 -watchers "100,1000" -shares 0.5)
fi

check_cost() { # debug or release, flags
    local make binary
    case ${1:-} in
        # Naming a test selects the features that .ci/run builds with.
        debug) make=(cargo test --workspace --test docs --no-run --locked) binary=${CARGO_TARGET_DIR:-target}/debug/rusd ;;
        release) make=(scripts/dist.sh) binary=${CARGO_TARGET_DIR:-target}/programs/dist/$host_arch/rusd ;;
        *) echo "usage: $0 cost debug|release [-update REASON]" >&2 && exit 2 ;;
    esac
    require valgrind "the Debian package valgrind"
    if [[ -n ${RUSD_BIN:-} && " $* " == *" -update"* && ! $RUSD_BIN -ef $binary ]]; then
        echo "-update records $binary, but RUSD_BIN is $RUSD_BIN: unset it" >&2 && exit 2
    fi
    if [[ -z ${RUSD_BIN:-} ]]; then
        PROFILE=dist "${make[@]}"
        RUSD_BIN=$(realpath -e "$binary")
        export RUSD_BIN
    fi
    exec go -C tests/go run ./bench cost -build "$@"
}
[[ ${1:-} != cost ]] || check_cost "${@:2}"

[[ ${1:-} == soak ]] || scripts/tools.sh etcd
RUSD_BIN=${RUSD_BIN:-$(scripts/dist.sh)/rusd}
export RUSD_BIN
bench=target/go-bin/bench dir=${BENCH_DIR:-target/bench/data}
go -C tests/go build -o "$PWD/$bench" ./bench
mkdir -p "$dir" target/bench
case ${1:-} in
    soak) exec $bench "$@" ;;
    backup | isolation | usage | proxy | rollback) exec $bench "$1" -dir "$dir" "${@:2}" ;;
    pods | compaction | large-host) TMPDIR=$(realpath "$dir") exec $bench "$@" ;;
    scale) exec $bench scale -dir "$dir" -table target/bench/scale.md -chart target/bench/scale.svg "${@:2}" ;;
    *) exec $bench compare -dir "$dir" -table target/bench/table.md -chart target/bench/chart.svg "${args[@]}" "$@" ;;
esac
