#!/usr/bin/env bash
# Tests rusd ($RUSD_BIN, or the release build) with Kubernetes. More arguments are flags of a Go test.
#
# As the store of a control plane, beside etcd: see docs/guides/kubernetes.md.
#   build     Kubernetes, kwok, Kind and the tests, into target/k8s; the other commands do that too
#   check     control planes on one member and on three, also behind the proxy; moves from etcd and back; the ready files
#   storage   Kubernetes' own tests of its storage
#   short     those two, without the control planes on one member
#   bench     what the store costs: -members 3 for a cluster; -test.bench Light, Pods, Nodes1000, Nodes5000 or Objects
#
# As a Helm chart: see tests/README.md.
#   helm      the chart and the Compose file, without a container engine. Needs root. Without -short it also needs the git
#             history. RUSD_TEST_HELM_TOOLS replaces the directory of `scripts/tools.sh helm`. Exit status 3 means no tools.
#   kind      the image and the chart in a new kind cluster, which it deletes unless KEEP=1. Needs docker, kind, kubectl and
#             helm. Your own kubeconfig is neither read nor changed.
set -euo pipefail
cd "$(dirname "$0")/.."
out=$PWD/target/k8s

build() (
    cd tests/kubernetes
    version=$(go list -m -f '{{.Version}}' k8s.io/kubernetes)
    # The same flags for all, so that each of 3,000 packages is compiled once: without inlining, which is quicker.
    flags=(-buildvcs=false -gcflags='all=-dwarf=false -l' -gcflags=std=-dwarf=false
        -ldflags="-s -w -X k8s.io/component-base/version.gitVersion=$version" -o "$out/")
    export CGO_ENABLED=0 GOGC=400
    go build "${flags[@]}" tool
    go test -c -vet=off "${flags[@]}" . k8s.io/apiserver/pkg/{storage/etcd3,storage/cacher,registry/generic/registry}
)

suite() {
    scripts/tools.sh etcd
    build
    cd tests/kubernetes
    # The code of kubeadm tells of each file that it writes, and of each call that it repeats.
    "$out/kubernetes.test" -test.v -test.parallel 3 -test.timeout 1h "$@" |
        grep --text --line-buffered -Ev '^\[(certs|kubeconfig)\]|"logger":"etcd-client"'
}

test_chart() {
    local tools=helm
    if [[ " $* " != *" -short "* ]]; then
        tools=helm-long
        RUSD_TEST_LAST_RELEASE=${RUSD_TEST_LAST_RELEASE:-$(scripts/last-release.sh rusd rusdctl)}
        export RUSD_TEST_LAST_RELEASE
    fi
    [[ -n ${RUSD_TEST_HELM_TOOLS:-} ]] || scripts/tools.sh $tools
    export RUSD_TEST_HELM_TOOLS=${RUSD_TEST_HELM_TOOLS:-$PWD/target/helm/bin}
    # The tests mostly wait, so more of them run at once than there are cores.
    exec go -C tests/go test ./helm -vet=off -count=1 -parallel 4 -timeout 45m "$@"
}

test_on_kind() {
    for program in docker kind kubectl helm; do
        command -v $program >/dev/null || { echo "$program is not in PATH: install it" >&2 && exit 2; }
    done
    cluster=rusd-chart-$$
    scratch="$(mktemp -d)"
    export KUBECONFIG=$scratch/kubeconfig
    unset "${!HELM_KUBE@}" HELM_NAMESPACE

    finish() {
        if (($?)); then
            kubectl get pods --output wide || true
            kubectl logs --selector app.kubernetes.io/instance=rusd --prefix --tail 30 || true
        fi
        if [[ -n ${KEEP:-} ]]; then
            printf 'use the cluster: export KUBECONFIG=%q\ndelete it: kind delete cluster --name %s\n' "$KUBECONFIG" "$cluster"
        else
            kind delete cluster --name "$cluster"
            rm -r "$scratch"
        fi
    }
    deploy() { helm upgrade --install rusd packaging/helm --set image.tag=kind --set replicas="$1" --wait "${@:2}"; }
    etcdctl() { kubectl exec rusd-0 -- rusdctl chart as-root etcdctl "$@"; }
    check() { # number of members
        kubectl wait statefulset/rusd --for jsonpath='{.status.readyReplicas}'="$1" --timeout 5m
        helm test rusd --logs
        [[ $(etcdctl member list | wc -l) -eq $1 && $(etcdctl get greeting --print-value-only) == hello ]] ||
            { echo "the cluster does not have $1 members and the key" >&2 && exit 1; }
    }

    docker build --tag rusd:kind .
    kind create cluster --name "$cluster" --wait 5m --config - <<'CONFIG'
kind: Cluster
apiVersion: kind.x-k8s.io/v1alpha4
nodes: [{role: control-plane}, {role: worker}, {role: worker}, {role: worker}]
CONFIG
    trap finish EXIT
    kind load docker-image rusd:kind --name "$cluster"
    kubectl label namespace default pod-security.kubernetes.io/enforce=restricted

    echo "=== install"
    deploy 3
    etcdctl put greeting hello
    check 3

    echo "=== lose a volume"
    # kubectl's own wait can hang, because the StatefulSet recreates both under the same names.
    kubectl delete --wait=false pvc/data-rusd-1 pod/rusd-1
    for second in {1..300}; do
        claims=$(kubectl get pvc)
        [[ $claims == *Terminating* ]] || break
        ((second < 300)) || { echo "the claim is not deleted after 300 s: $claims" >&2 && exit 1; }
        sleep 1
    done
    kubectl wait pod/rusd-1 --for create --timeout 5m
    kubectl wait pod/rusd-1 --for condition=Ready --timeout 5m
    check 3

    echo "=== upgrade while a member is down"
    node=$(kubectl get pod rusd-0 --output jsonpath='{.spec.nodeName}')
    # The local volume keeps the pod on the cordoned node.
    kubectl drain "$node" --ignore-daemonsets --delete-emptydir-data --pod-selector app.kubernetes.io/name=rusd
    others=$(kubectl get pod rusd-1 rusd-2 --output jsonpath='{..metadata.uid}')
    if deploy 3 --set autoCompaction.retention=1h,hooks.timeoutSeconds=20; then echo "the upgrade has passed" >&2 && exit 1; fi
    kubectl logs job/rusd-prepare | grep "first repair rusd-0"
    if deploy 3 --set autoCompaction.retention=1h,hooks.timeoutSeconds=20,guardedRollout=true; then
        echo "the guarded upgrade has passed" >&2 && exit 1
    fi
    kubectl logs --selector rusd/update=rusd | grep "for rusd-0 .* It stops no other pod"
    [[ $(kubectl get pod rusd-1 rusd-2 --output jsonpath='{..metadata.uid}') == "$others" ]] ||
        { echo "the upgrade has stopped a second member" >&2 && exit 1; }
    kubectl uncordon "$node"
    deploy 3 --set autoCompaction.retention=1h,guardedRollout=true
    check 3

    echo "=== rolling update and restart"
    deploy 3
    kubectl rollout restart statefulset/rusd
    kubectl rollout status statefulset/rusd --timeout 5m
    check 3

    echo "=== export in maintenance"
    deploy 3 --set 'maintenance.members={1}'
    kubectl exec rusd-1 -- rusdutl snapshot export /var/lib/etcd/data /tmp/export.db
    kubectl exec rusd-1 -- rusdctl chart read /tmp/export.db | kubectl exec --stdin rusd-0 -- rusdctl chart write /tmp/copy.db
    kubectl exec rusd-0 -- rusdutl snapshot status /tmp/copy.db
    deploy 3
    check 3

    echo "=== grow, shrink and roll back"
    deploy 5
    check 5
    deploy 1
    check 1
    helm rollback rusd 1 --wait
    check 3

    echo "=== reinstall on the kept volumes"
    helm uninstall rusd --cascade foreground --wait
    kubectl wait --for=delete statefulset/rusd --timeout 5m
    deploy 3
    check 3
    echo "all passed"
}

case "${1:-}" in
build) build ;;
check) suite -test.skip Storage "${@:2}" ;;
storage) suite -test.run Storage "${@:2}" ;;
short) suite -test.skip 'OneMember|BySnapshot' "${@:2}" ;;
bench) suite -test.run '^$' -test.bench . -test.benchtime 1x "${@:2}" ;;
helm) test_chart "${@:2}" ;;
kind) test_on_kind ;;
*)
    echo "usage: $0 build|check|storage|short|bench|helm|kind [flags of a Go test]" >&2
    exit 2
    ;;
esac
