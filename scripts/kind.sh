#!/usr/bin/env bash
# Tries the image and the Helm chart in a new kind cluster, and deletes that cluster. Needs docker, kind, kubectl and helm.
# KEEP=1 keeps the cluster. Your own kubeconfig is neither read nor changed.
set -euo pipefail
cd "$(dirname "$0")/.."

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
