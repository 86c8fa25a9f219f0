#!/usr/bin/env bash
# Tests the Helm chart and the Compose file without a container engine. tests/go/helm describes how.
#
#   scripts/helm.sh tools             installs Helm, Kubernetes and Compose into target/helm, with micromamba
#   scripts/helm.sh test [FLAG...]    also runs the tests, with these flags of `go test`
#
# The tests need root, a build of rusd and scripts/go-tools.sh. RUSD_TEST_HELM_TOOLS names another directory with helm,
# kubectl, kube-apiserver, kube-controller-manager and docker-compose. The exit status is 3 if there are no tools.
set -euo pipefail
cd "$(dirname "$0")/.."

packages=(kubernetes-server=1.34.3 kubernetes-client=1.34.3 kubernetes-helm=4.2.0 docker-compose=5.5.1)
prefix=$PWD/target/helm

[[ ${1:-} == tools || ${1:-} == test ]] || { echo "usage: $0 tools | test [FLAG...]" >&2 && exit 2; }
if [[ -z ${RUSD_TEST_HELM_TOOLS:-} ]] && ! grep -qsxF "${packages[*]}" "$prefix/installed"; then
    command -v micromamba >/dev/null || { echo "install micromamba, or set RUSD_TEST_HELM_TOOLS" >&2 && exit 3; }
    rm -rf "$prefix"
    micromamba create --yes --quiet --prefix "$prefix" --override-channels --channel conda-forge "${packages[@]}"
    echo "${packages[*]}" >"$prefix/installed"
fi
[[ $1 == test ]] || exit 0

export RUSD_TEST_HELM_TOOLS=${RUSD_TEST_HELM_TOOLS:-$prefix/bin}
# The tests mostly wait, so more of them run at once than there are cores.
exec go -C tests/go test ./helm -vet=off -count=1 -parallel 4 -timeout 30m "${@:2}"
