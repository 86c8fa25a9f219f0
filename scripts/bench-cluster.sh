#!/usr/bin/env bash
# Three members of rusd and three of etcd on this machine, in turn; prints a table of medians.
#
#   scripts/bench-cluster.sh zones                              each kind of call, with members 2 ms and 30 ms apart
#   scripts/bench-cluster.sh mix                                what everyday loads cost: three API servers, a fan-out, txns
#   scripts/bench-cluster.sh mix -together -nodes 100,350       the same with both servers at once, to compare CPU time
#   scripts/bench-cluster.sh mix -only plain -volume ext4 -distance 2ms/1ms/1ms
#                                                               the API servers' load on ext4, over a device of 1 ms; as root
#   scripts/bench-cluster.sh -only 'idle|rates' -keys 1000      CPU without requests, and at fixed rates over all members
#   scripts/bench-cluster.sh -only loads                        puts, gets and watches at each role
#   scripts/bench-cluster.sh -only reads -read-mode lease       lease reads beside serializable reads, at the leader
#   scripts/bench-cluster.sh -only gaps -kills 20 -keys 1000    how long nobody can write when the leader goes
#   scripts/bench-cluster.sh faults -only 'disk|killed'         a sick member or a lost leader; -h lists the cases
#   scripts/bench-cluster.sh faults -only leader-lost -members 5 -distance zones -flags --election-timeout=500
#                                                               the leader's host is lost; needs root and nftables
#   scripts/bench-cluster.sh compare                            faults under which clients fare worse than with etcd
#   scripts/bench-cluster.sh membership -keys 1000000           rusd only: the aims of --auto-membership
#   scripts/bench-cluster.sh growth                             rusd only: the CPU of each call at ten times the usual size
#   scripts/bench-cluster.sh -only 'sizes|joins|away' -keys 1000000
#                                                               memory, disk, and members that are new or were away
#
# Any flag of `bench cluster` may be given. Builds what is missing, as scripts/bench.sh does.
set -euo pipefail
cd "$(dirname "$0")/.."

RUSD_BIN="${RUSD_BIN:-$(scripts/dist.sh)/rusd}"
export RUSD_BIN ETCD_BIN="${ETCD_BIN:-$PWD/target/go-bin/etcd}"
[[ -x "$ETCD_BIN" ]] || scripts/tools.sh etcd
cd tests/go
[[ ${1:-} != compare ]] || exec go run ./bench compare-faults "${@:2}"
# The case leader-lost and -distance need a network of their own, and root. The build may need the host's network.
if [[ ${1:-} == faults && $EUID == 0 ]] && unshare --mount --net nft list tables && command -v ip >/dev/null; then
    exec go run -exec 'unshare --mount --net' ./bench "$@"
fi
# The case follower-full mounts a tmpfs. Where namespaces are forbidden, the other cases still run.
if [[ ${1:-} == faults ]] && unshare --map-root-user --mount true; then
    exec unshare --map-root-user --mount go run ./bench "$@"
fi
# The mounts of -volume end with their namespace, also after a kill.
[[ " $*" != *" -volume"* ]] || exec go run -exec 'unshare --mount' ./bench "$@"
[[ ! ${1:-} =~ ^(membership|faults|zones|mix|growth)$ ]] || exec go run ./bench "$@"
exec go run ./bench cluster "$@"
