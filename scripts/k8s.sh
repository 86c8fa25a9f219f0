#!/usr/bin/env bash
# Kubernetes on rusd ($RUSD_BIN, or the release build) beside etcd: see docs/kubernetes.md.
#
#   build     Kubernetes, kwok, Kind and the tests, into target/k8s; the other commands do that too
#   check     control planes on one member and on three, also behind the proxy; moves from etcd and back; the ready files
#   storage   Kubernetes' own tests of its storage
#   short     those two, without the control planes on one member
#   bench     what the store costs: -members 3 for a cluster; -test.bench Light, Pods, Nodes1000, Nodes5000 or Objects
set -euo pipefail
cd "$(dirname "$0")/../tests/kubernetes"
out=$PWD/../../target/k8s

build() (
    version=$(go list -m -f '{{.Version}}' k8s.io/kubernetes)
    # The same flags for all, so that each of 3,000 packages is compiled once: without inlining, which is quicker.
    flags=(-buildvcs=false -gcflags='all=-dwarf=false -l' -gcflags=std=-dwarf=false
        -ldflags="-s -w -X k8s.io/component-base/version.gitVersion=$version" -o "$out/")
    export CGO_ENABLED=0 GOGC=400
    go build "${flags[@]}" tool
    go test -c -vet=off "${flags[@]}" . k8s.io/apiserver/pkg/{storage/etcd3,storage/cacher,registry/generic/registry}
)

suite() {
    ../../scripts/go-tools.sh >/dev/null
    build
    # The code of kubeadm tells of each file that it writes, and of each call that it repeats.
    "$out/kubernetes.test" -test.v -test.parallel 3 -test.timeout 1h "$@" |
        grep --text --line-buffered -Ev '^\[(certs|kubeconfig)\]|"logger":"etcd-client"'
}

case "${1:-}" in
build) build ;;
check) suite -test.skip Storage "${@:2}" ;;
storage) suite -test.run Storage "${@:2}" ;;
short) suite -test.skip 'OneMember|BySnapshot' "${@:2}" ;;
bench) suite -test.run '^$' -test.bench . -test.benchtime 1x "${@:2}" ;;
*)
    echo "usage: $0 build|check|storage|short|bench [flags of a Go test]" >&2
    exit 2
    ;;
esac
