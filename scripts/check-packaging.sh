#!/usr/bin/env bash
# Installs each x86-64 artifact of scripts/release.sh outside the checkout, and checks that it serves. The ARM64 server
# of each artifact must be the same file, and pass the smoke test under QEMU. Needs root. Packages are installed in
# namespaces and on overlays, so nothing is left on the machine. ARTIFACTS names another folder than target/artifacts.
set -euo pipefail
cd "$(dirname "$0")/.."
source scripts/internal/programs.sh
trap 'echo "failed: $BASH_COMMAND" >&2' ERR
artifacts=$(realpath -m "${ARTIFACTS:-target/artifacts}")

unpack() { # processor, directory
    mkdir -p "$2/archive"
    tar -xzf "$artifacts"/rusd-*-linux-"$1".tar.gz --strip-components=1 -C "$2/archive"
    skopeo --override-arch "$1" copy --quiet "oci-archive:$(echo "$artifacts"/*.oci.tar)" "oci:$2/layout:rusd"
    umoci unpack --image "$2/layout:rusd" "$2/image"
    cmp "$2/archive/rusd" "$2/image/rootfs/usr/local/bin/rusd"
    dpkg-deb --fsys-tarfile "$artifacts"/rusd_*_"$1".deb | tar -xO ./usr/bin/rusd | cmp - "$2/archive/rusd"
}

if [[ $# -eq 0 ]]; then
    [[ -d $artifacts ]] || { echo "$artifacts is missing: run scripts/release.sh" >&2 && exit 1; }
    (cd "$artifacts" && sha256sum --check SHA256SUMS)
    grep -q "^FROM rust:$(grep -oP 'channel = "\K[^"]+' rust-toolchain.toml)-" Dockerfile
    for name in tokio go.etcd.io/etcd/client/v3 libc6; do
        jq -e --arg name $name 'any(.packages[]; .name == $name)' "$artifacts"/*.spdx.json >/dev/null
    done
    scratch=$(mktemp -d -p /tmp)
    trap 'rm -rf "$scratch"' EXIT
    for arch in amd64 arm64; do
        echo "the archive for $arch: each engine keeps a write across a kill"
        unpack $arch "$scratch/$arch"
        RUSD_BIN=$(runnable $arch "$scratch/$arch/archive")/rusd go -C tests/go test ./smoke -vet=off -count=1
    done
    unshare --mount --net --pid --fork --kill-child --mount-proc scripts/check-packaging.sh "$scratch/amd64"

    echo "the chart: installs and serves, with the programs of the image"
    bin=$scratch/amd64/image/rootfs/usr/local/bin
    scripts/tools.sh etcd
    cp "$artifacts"/*.tgz "$scratch/chart.tgz"
    RUSD_BIN=$bin/rusd ETCDCTL_BIN=$bin/etcdctl \
        scripts/k8s.sh helm -short -run TestLostVolumeAndReinstall -chart="$scratch/chart.tgz"
    exit
fi
[[ $$ -eq 1 ]] || { echo "usage: $0" >&2 && exit 2; }
cd "$1"
image=$PWD/image/rootfs
etcdctl=$image/usr/local/bin/etcdctl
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
setting() { jq -er ".process.$1" image/config.json; }
contained=(env -i "$(setting 'env[]' | grep ^PATH=)" "$(command -v unshare)" --root="$image" --wd="$(setting cwd)")
# The programs must resolve a name without loading the library of a name service.
echo '127.0.0.1 localhost member.test' >"$image/etc/hosts"
echo 'hosts: absent [UNAVAIL=return] files' >"$image/etc/nsswitch.conf"
# What every container engine adds.
mkdir "$image"/{proc,dev}
mount -t proc proc "$image/proc"
mount --rbind /dev "$image/dev"
"${contained[@]}" "$(setting 'args[0]')" --log-level=error &
eventually "${contained[@]}" etcdctl put k v
"${contained[@]}" etcdctl snapshot save /tmp/backup 2>/dev/null
"${contained[@]}" etcdutl snapshot status /tmp/backup
"${contained[@]}" rusdctl doctor --endpoints member.test:2379 --command-timeout=30s
kill $! && wait

echo "the package: installs, and its unit, pages and completions are sound"
for directory in /etc /usr /var; do
    mkdir -p /run/{upper,work}$directory
    mount -t overlay overlay -o "lowerdir=$directory,upperdir=/run/upper$directory,workdir=/run/work$directory" $directory
done
dpkg --no-triggers --path-include='*' --install "$artifacts"/rusd_*_amd64.deb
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

echo "the package: it has the hook that guards adopted data"
[[ -x /etc/dpkg/rusd-purge-guard && -f /etc/dpkg/dpkg.cfg.d/rusd ]]

echo "the package: removing it leaves that hook"
dpkg --no-triggers --remove rusd
[[ -x /etc/dpkg/rusd-purge-guard ]]

echo "the package: purging it leaves the data"
dpkg --no-triggers --purge rusd
[[ ! -e /etc/rusd && -d /var/lib/rusd/data ]]
