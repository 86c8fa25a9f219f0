#!/usr/bin/env bash
# Installs the programs of others that the tests need, in their pinned versions, under target. It keeps what is current.
#
#   scripts/tools.sh NAME...
#
#   etcd           etcd, etcdctl and etcdutl of 3.7, into target/go-bin; needs Go
#   older-etcd     etcd-3.4 to etcd-3.6 with their etcdutl, and etcd-3.6.5, beside them
#   etcd-patches   every patch release in tests/go/tools/patches, beside them
#   clients        the Python and Node.js libraries of tests/go/clients
#   azurite        the emulator of Azure Storage, for tests/go/backup; needs npm
#   seaweedfs      an S3 server, for tests/go/backup
#   helm           Helm, Kubernetes and Compose, into target/helm
#   helm-long      Helm 3 and promtool beside them, for the long form of the chart's tests
#   mdbook, actionlint
#
# The last five come from conda-forge. Without micromamba the exit status is 3, except for the optional seaweedfs.
set -euo pipefail
cd "$(dirname "$0")/.."
go_bin=$PWD/target/go-bin

# Stripped and static, as etcd's own releases are built: binary sizes are compared.
go_build() { # module, name, package
    CGO_ENABLED=0 go -C "$1" build -buildvcs=false -trimpath -ldflags '-s -w' -o "$go_bin/$2" "$3"
}

install_etcd() {
    local module=tests/go/tools stamp
    stamp="$(cat $module/go.{mod,sum} | sha256sum | cut -c1-16) $(go version)"
    if grep -qsxF "$stamp" "$go_bin/.stamp" && [[ -x $go_bin/etcd && -x $go_bin/etcdctl && -x $go_bin/etcdutl ]]; then return; fi
    go_build $module etcd go.etcd.io/etcd/server/v3
    go_build $module etcdctl go.etcd.io/etcd/etcdctl/v3
    go_build $module etcdutl go.etcd.io/etcd/etcdutl/v3
    echo "$stamp" >"$go_bin/.stamp"
}

# The modules pin the libraries of 3.7 where they can, so that Go compiles them once.
install_older_etcd() {
    local module package packages=$PWD/target/etcd-3.4
    for module in tests/go/tools/3.*; do
        go_build "$module" "etcd-${module##*/}" go.etcd.io/etcd/server/v3
        go_build "$module" "etcdutl-${module##*/}" go.etcd.io/etcd/etcdutl/v3
    done
    go_build tests/go/tools/patches/3.6.5 etcd-3.6.5 go.etcd.io/etcd/server/v3

    # 3.4 is no Go module. Debian 12 has it, and its etcdctl does what etcdutl does later.
    [[ ! -x $go_bin/etcd-3.4 ]] || return 0
    mkdir -p "$packages"
    if (cd "$packages" && apt-get download -qq 'etcd-server=3.4*' 'etcd-client=3.4*'); then
        for package in "$packages"/*.deb; do
            dpkg-deb --extract "$package" "$packages"
        done
        install "$packages/usr/bin/etcdctl" "$go_bin/etcdutl-3.4"
        install "$packages/usr/bin/etcd" "$go_bin/etcd-3.4"
    else
        echo "no package of etcd 3.4: its tests will be skipped" >&2
    fi
    rm -r "$packages"
}

install_etcd_patches() {
    local module
    for module in tests/go/tools/patches/*; do
        go_build "$module" "etcd-${module##*/}" go.etcd.io/etcd/server/v3
    done
}

install_clients() {
    local from=tests/go/clients/testdata to=target/clients
    mkdir -p $to/node
    python3 -m venv $to/python
    $to/python/bin/pip install --quiet --disable-pip-version-check --no-deps --no-compile -r $from/requirements.txt
    cp $from/package{,-lock}.json $to/node
    (cd $to/node && npm ci --ignore-scripts --no-audit --no-fund --loglevel=error)
}

install_azurite() {
    [[ -x target/azurite/node_modules/.bin/azurite-blob ]] ||
        npm install --prefix target/azurite --save-exact --ignore-scripts --no-audit --no-fund --loglevel=error azurite@3.38.0
}

from_conda() { # folder of target, packages
    local prefix=$PWD/target/$1
    if grep -qsxF "${*:2}" "$prefix/installed"; then return; fi
    command -v micromamba >/dev/null || { echo "micromamba is missing: install it, to get ${*:2}" >&2 && exit 3; }
    rm -rf "$prefix"
    micromamba create --yes --quiet --prefix "$prefix" --override-channels --channel conda-forge "${@:2}"
    echo "${*:2}" >"$prefix/installed"
}

install_seaweedfs() {
    if command -v micromamba >/dev/null; then
        from_conda seaweedfs seaweedfs=4.18
    elif [[ ! -x target/seaweedfs/bin/weed ]]; then
        echo "micromamba is not installed: the backup test against S3 will be skipped" >&2
    fi
}

install_helm() { from_conda helm kubernetes-{server,client}=1.34.3 kubernetes-helm=4.2.0 docker-compose=5.5.1; }

install_helm_long() {
    install_helm
    from_conda helm/helm3 kubernetes-helm=3.19.0
    ln -sf ../helm3/bin/helm target/helm/bin/helm3
    [[ ! -x target/helm/bin/promtool ]] || return 0
    # Installing the package would start a server. Before Debian 13, promtool has no package of its own.
    mkdir -p target/helm/debian
    (cd target/helm/debian && { apt-get download promtool 2>/dev/null || apt-get download prometheus; } && dpkg -x ./*.deb .)
    ln -s ../debian/usr/bin/promtool target/helm/bin/promtool
}

install_mdbook() { from_conda mdbook mdbook=0.5.2; }

install_actionlint() { from_conda actionlint actionlint=1.7.12; }

for name in "${@:-none}"; do
    declare -F "install_${name//-/_}" >/dev/null || { sed -n '2,/^set /s/^# \?//p' scripts/tools.sh >&2 && exit 2; }
done
mkdir -p "$go_bin"
for name; do
    "install_${name//-/_}"
done
