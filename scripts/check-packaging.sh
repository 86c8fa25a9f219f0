#!/usr/bin/env bash
# Tries the files of the container image, and installs, lints, runs and purges the Debian package. Needs root, a release
# build and scripts/go-tools.sh. It all happens in namespaces and on overlays: nothing is left on the machine.
# PROFILE=dev takes the debug build.
set -euo pipefail
cd "$(dirname "$0")/.."

if [[ $# -eq 0 ]]; then
    deb="$(scripts/deb.sh | tail -1)"
    exec unshare --mount --net --pid --fork --kill-child --mount-proc scripts/check-packaging.sh "$deb"
fi
[[ $$ -eq 1 ]] || { echo "usage: $0" >&2 && exit 2; }
trap 'echo "failed: $BASH_COMMAND" >&2' ERR
deb=$1 etcdctl=$PWD/target/go-bin/etcdctl profile=${PROFILE:-release}
ip link set lo up
mount -t tmpfs tmpfs /run

eventually() {
    for _ in $(seq 30); do
        "$@" &>/dev/null && return
        sleep 1
    done
    "$@"
}
says_nothing() {
    local said
    said="$("$@" 2>&1)" && [[ -z $said ]] || { echo "$*: $said" >&2 && return 1; }
}

echo "the image: its command serves, and its tools make and read a backup"
grep -q "^FROM rust:$(grep -oP 'channel = "\K[^"]+' rust-toolchain.toml)-" Dockerfile
image=/run/image
packaging/rootfs.sh "target/${profile/#dev/debug}" "$etcdctl" $image
contained=(env -i PATH=/usr/local/bin "$(command -v unshare)" --root=$image --wd=/var/lib/etcd)
# What every container engine adds.
mkdir $image/{proc,dev}
mount -t proc proc $image/proc
mount --rbind /dev $image/dev
"${contained[@]}" "$(grep -oP '^CMD \["\K[^"]+' Dockerfile)" --log-level=error &
eventually "${contained[@]}" etcdctl put k v
"${contained[@]}" etcdctl snapshot save /tmp/backup 2>/dev/null
"${contained[@]}" etcdutl snapshot status /tmp/backup
"${contained[@]}" rusdctl doctor --command-timeout=30s
kill $! && wait

echo "the package: installs, and its unit, pages and completions are sound"
for directory in /etc /usr /var; do
    mkdir -p /run/{upper,work}$directory
    mount -t overlay overlay -o "lowerdir=$directory,upperdir=/run/upper$directory,workdir=/run/work$directory" $directory
done
dpkg --no-triggers --path-include='*' --install "$deb"
says_nothing systemd-analyze verify --man=no --recursive-errors=no rusd.service
# A call that the unit's filter forbids must fail, and not kill the process.
grep -qx 'SystemCallErrorNumber=EPERM' /lib/systemd/system/rusd.service
for program in rusd rusdutl rusdctl; do
    zcat /usr/share/man/man1/$program.1.gz | says_nothing groff -man -ww -z
    bash -n /usr/share/bash-completion/completions/$program
done
completed="$(bash -c '. /usr/share/bash-completion/completions/rusd
    COMP_WORDS=(rusd --storage-engine r) COMP_CWORD=2; _rusd rusd r --storage-engine; echo "${COMPREPLY[@]}"')"
[[ $completed == redb ]]

echo "the package: the command of the unit serves as its user, and logs to journald"
systemd-machine-id-setup 2>/dev/null
/lib/systemd/systemd-journald 2>/dev/null &
eventually test -S /run/systemd/journal/socket
install -d -o rusd -m 700 /var/lib/rusd
read -ra command <<<"$(grep -oP '^ExecStart=\K.*' /lib/systemd/system/rusd.service)"
setpriv --reuid=rusd --regid=rusd --clear-groups "${command[@]}" &
eventually "$etcdctl" put k v
kill -HUP $!
eventually journalctl --identifier=rusd --priority=info..info --grep='reloaded the configuration'
kill $!

echo "the package: purging it leaves the data"
dpkg --no-triggers --purge rusd
[[ ! -e /etc/rusd && -d /var/lib/rusd/data ]]
