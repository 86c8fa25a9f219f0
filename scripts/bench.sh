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
#
# RUSD_BIN and ETCD_BIN name other binaries, BENCH_DIR where the servers keep their data: it should be on the disk to be
# measured, not in memory.
set -euo pipefail
cd "$(dirname "$0")/.."

args=()
if [[ "${1:-}" == "--short" ]]; then
    shift
    args=(-rounds 1 -duration 1s -keys 10000 -big-keys 20000 -watchers 100,1000 -shares 0.5)
fi

scripts/go-tools.sh >/dev/null
if [[ -z "${RUSD_BIN:-}" ]]; then
    RUSD_BIN=$(scripts/dist.sh)/rusd
    export RUSD_BIN
fi
(cd tests/go && go build -o ../../target/go-bin/bench ./bench)

dir="${BENCH_DIR:-target/bench/data}"
mkdir -p "$dir" target/bench
if [[ "${1:-}" == backup || "${1:-}" == isolation ]]; then
    exec target/go-bin/bench "$1" -dir "$dir" "${@:2}"
fi
if [[ "${1:-}" == usage || "${1:-}" == proxy || "${1:-}" == rollback ]]; then
    exec target/go-bin/bench "$1" -dir "$dir" "${@:2}"
fi
if [[ "${1:-}" == pods || "${1:-}" == compaction || "${1:-}" == large-host ]]; then
    TMPDIR=$(realpath "$dir") exec target/go-bin/bench "$@"
fi
if [[ "${1:-}" == scale ]]; then
    exec target/go-bin/bench scale -dir "$dir" -table target/bench/scale.md -chart target/bench/scale.svg "${@:2}"
fi
exec target/go-bin/bench compare -dir "$dir" -table target/bench/table.md -chart target/bench/chart.svg "${args[@]}" "$@"
