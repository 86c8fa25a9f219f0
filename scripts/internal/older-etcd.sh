#!/usr/bin/env bash
# Builds etcd and etcdutl of earlier minor versions into target/go-bin, as etcd-3.5, etcdutl-3.5 and so on, from the
# versions pinned in tests/go/tools/3.*. Those pin the libraries of 3.7 where they can, so that Go compiles them once.
# Go leaves alone what is up to date.
#
# It also builds etcd-3.6.5 from tests/go/tools/patches. `scripts/internal/older-etcd.sh all` builds every patch that is there.
set -euo pipefail
cd "$(dirname "$0")/../.."

out="${RUSD_GO_BIN:-$PWD/target/go-bin}"
mkdir -p "$out"
export CGO_ENABLED=0
for module in tests/go/tools/3.*; do
    minor="$(basename "$module")"
    go -C "$module" build -buildvcs=false -trimpath -ldflags '-s -w' -o "$out/etcd-$minor" go.etcd.io/etcd/server/v3
    go -C "$module" build -buildvcs=false -trimpath -ldflags '-s -w' -o "$out/etcdutl-$minor" go.etcd.io/etcd/etcdutl/v3
done
for module in tests/go/tools/patches/*; do
    patch="$(basename "$module")"
    if [[ "$patch" == 3.6.5 || "${1:-}" == all ]]; then
        go -C "$module" build -buildvcs=false -trimpath -ldflags '-s -w' -o "$out/etcd-$patch" go.etcd.io/etcd/server/v3
    fi
done

# 3.4 is no Go module. Debian 12 has it, and its etcdctl is what etcdutl is later.
if [[ ! -x "$out/etcd-3.4" ]]; then
    packages="$(mktemp -d)"
    trap 'rm -rf "$packages"' EXIT
    if (cd "$packages" && apt-get download -qq 'etcd-server=3.4*' 'etcd-client=3.4*'); then
        for package in "$packages"/*.deb; do
            dpkg-deb --extract "$package" "$packages"
        done
        install "$packages/usr/bin/etcdctl" "$out/etcdutl-3.4"
        install "$packages/usr/bin/etcd" "$out/etcd-3.4"
    else
        echo "no package of etcd 3.4: its tests will be skipped" >&2
    fi
fi
