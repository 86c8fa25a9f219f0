#!/usr/bin/env bash
# Tests the Helm chart and the Compose file without a container engine. tests/go/helm describes how.
#
#   scripts/helm.sh tools             installs Helm, Kubernetes and Compose into target/helm, with micromamba
#   scripts/helm.sh test [FLAG...]    also runs the tests, with these flags of `go test`
#
# The tests need root, a build of rusd and scripts/go-tools.sh. RUSD_TEST_HELM_TOOLS names another directory with helm,
# kubectl, kube-apiserver, kube-controller-manager and docker-compose. The exit status is 3 if there are no tools.
# Without -short, the tests also need the git history, helm3 and promtool. The last comes from Debian's package.
# They build rusd and rusdctl of 1.3.0, unless RUSD_TEST_THIRD_RUSD and RUSD_TEST_THIRD_RUSDCTL name those.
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

if [[ -z ${RUSD_TEST_HELM_TOOLS:-} && " $* " != *" -short "* ]]; then
    if [[ ! -x $prefix/bin/helm3 ]]; then
        micromamba create --yes --quiet --prefix "$prefix/helm3" --override-channels --channel conda-forge kubernetes-helm=3.19.0
        ln -s ../helm3/bin/helm "$prefix/bin/helm3"
    fi
    if [[ ! -x $prefix/bin/promtool ]]; then
        # Installing the package would start a server. Before Debian 13, promtool has no package of its own.
        mkdir -p "$prefix/debian"
        (cd "$prefix/debian" && { apt-get download promtool 2>/dev/null || apt-get download prometheus; } && dpkg -x ./*.deb .)
        ln -s ../debian/usr/bin/promtool "$prefix/bin/promtool"
    fi
fi

if [[ " $* " != *" -short "* ]]; then
    RUSD_TEST_THIRD_RUSD=${RUSD_TEST_THIRD_RUSD:-$(scripts/last-release.sh da81d51c)}
    RUSD_TEST_THIRD_RUSDCTL=${RUSD_TEST_THIRD_RUSDCTL:-$(scripts/last-release.sh da81d51c rusdctl)}
    export RUSD_TEST_THIRD_RUSD{,CTL}
fi

export RUSD_TEST_HELM_TOOLS=${RUSD_TEST_HELM_TOOLS:-$prefix/bin}
# The tests mostly wait, so more of them run at once than there are cores.
exec go -C tests/go test ./helm -vet=off -count=1 -parallel 4 -timeout 45m "${@:2}"
