#!/usr/bin/env bash
# Makes everything that a user downloads, for x86-64 and ARM64, in target/artifacts. It publishes nothing.
#
#   scripts/release.sh [TAG]    with a tag, it first checks that the tag names this version
#   scripts/release.sh trial    needs no record, and writes to target/artifacts-trial
#   scripts/release.sh tools    only installs the tools
#
# Every step of scripts/ci-full.sh must have passed for this version, and `packaging` on these very programs.
# That record is one of the artifacts.
#
# Runs as root on Debian for x86-64, with rustup, Go and micromamba. It needs no container engine. PROFILE and PGO are
# those of scripts/dist.sh. PROGRAMS_AMD64 and PROGRAMS_ARM64 name directories that dist.sh has built elsewhere.
set -euo pipefail
cd "$(dirname "$0")/.."
source scripts/internal/programs.sh
umask 022

out=$PWD/target/artifacts work=$PWD/target/artifacts-work tools=$PWD/target/release-tools
new=$work/artifacts
export SOURCE_DATE_EPOCH=${SOURCE_DATE_EPOCH:-$(programs_time)}
export PATH=$tools/bin:$PATH SYFT_CHECK_FOR_APP_UPDATE=false
declare -A programs=([amd64]=${PROGRAMS_AMD64:-} [arm64]=${PROGRAMS_ARM64:-})

fail() { echo "$1" >&2 && exit 1; }

install_tools() {
    local debian=(ca-certificates gcc-aarch64-linux-gnu libc6-dev-arm64-cross qemu-user dpkg-dev jq skopeo umoci valgrind)
    if ! dpkg --status "${debian[@]}" &>/dev/null; then
        apt-get update -qq
        DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends "${debian[@]}"
    fi
    if ! hash helm syft 2>/dev/null; then
        require micromamba "it, or helm and syft"
        micromamba create --yes --quiet --prefix "$tools" --override-channels --channel conda-forge \
            kubernetes-helm=4.2.0 syft=1.44.0
    fi
    scripts/deb.sh --tool
}

pack() { tar --create --sort=name --owner=0 --group=0 --numeric-owner --mtime="@$SOURCE_DATE_EPOCH" "$@"; }

make_archive() { # processor
    local name=rusd-$version-linux-$1
    install -D -t "$work/$name" "${programs[$1]}"/{rusd,rusdutl,rusdctl}
    # The manual links to the charts and to the example files.
    cp -R --parents LICENSE ./*.md config docs benches/*.svg crates/store-compare/README.md \
        packaging/{debian,helm,kubernetes,prometheus} "$work/$name"
    cp "$work/licenses.txt" "$work/$name"
    pack --gzip --file "$new/$name.tar.gz" -C "$work" "$name"
}

# The settings are those of the Dockerfile's last stage.
make_image() { # processor
    local image=$work/image:$1 root=$work/$1/root created
    created=$(date --utc --date "@$SOURCE_DATE_EPOCH" +%FT%TZ)
    CGO_ENABLED=0 GOARCH=$1 go -C tests/go/tools build -trimpath -ldflags '-s -w' -o "$work/$1/etcdctl" go.etcd.io/etcd/etcdctl/v3
    packaging/rootfs.sh "${programs[$1]}" "$work/$1/etcdctl" "$root"
    install -D -m 644 -t "$root/usr/share/doc/rusd" LICENSE "$work/licenses.txt"
    pack --file "$root.tar" -C "$root" .
    umoci new --image "$image"
    umoci raw add-layer --history.created "$created" --image "$image" "$root.tar"
    umoci config --no-history --image "$image" --os linux --architecture "$1" --created "$created" \
        --config.env PATH=/usr/local/bin --config.workingdir /var/lib/etcd --config.cmd /usr/local/bin/etcd \
        --config.exposedports 2379/tcp --config.exposedports 2380/tcp \
        --config.label "org.opencontainers.image.version=$version"
}

# umoci makes no multi-platform index, so this turns its list of tags into one.
join_images() {
    local layout=$work/image type=application/vnd.oci.image.index.v1+json digest
    umoci gc --layout "$layout"
    jq --arg type $type '.mediaType = $type | .manifests |= map(
        .platform = {os: "linux", architecture: .annotations["org.opencontainers.image.ref.name"]} | del(.annotations))' \
        "$layout/index.json" >"$work/index"
    digest=$(sha256sum <"$work/index" | cut -d' ' -f1)
    cp "$work/index" "$layout/blobs/sha256/$digest"
    jq -n --arg mediaType $type --arg digest "sha256:$digest" --argjson size "$(wc -c <"$work/index")" --arg tag "$version" '
        {schemaVersion: 2, manifests: [{$mediaType, $digest, $size, annotations: {"org.opencontainers.image.ref.name": $tag}}]}
    ' >"$layout/index.json"
    pack --mode=a+rX --file "$new/rusd-$version.oci.tar" -C "$layout" oci-layout index.json blobs
}

make_sbom() {
    install -D -t "$work/sbom" "$work/amd64/etcdctl"
    scripts/internal/dependencies.py lock >"$work/sbom/Cargo.lock"
    install -D -m 644 -t "$work/sbom/etc" /etc/os-release
    mkdir -p "$work/sbom/var/lib/dpkg"
    dpkg --status libc6 libc6-arm64-cross ca-certificates >"$work/sbom/var/lib/dpkg/status"
    syft scan "dir:$work/sbom" --quiet --source-name rusd --source-version "$version" --output "spdx-json=$new/rusd-$version.spdx.json"
}

record=
case ${1:-v$version} in
    tools) install_tools; exit ;;
    trial) out+=-trial ;;
    "v$version")
        [[ ${PROFILE:-dist} == dist ]] || fail "PROFILE is '$PROFILE': unset it, or run '$0 trial'"
        record=$(scripts/ci-full.sh record) || fail "a release needs a full record: run scripts/ci-full.sh, or '$0 trial'"
        ! has_changes . ':!tests/release-record.tsv' || fail "$PWD has changes: commit them, or run '$0 trial'"
        ;;
    *) fail "usage: $0 [tools|trial|v$version]: '$1' is not the tag of the version in Cargo.toml" ;;
esac
[[ $host_arch == amd64 ]] || fail "this host is $host_arch: run it on x86-64"
grep -qxF "## $version" CHANGELOG.md || fail "CHANGELOG.md has no section '## $version': add it"
for key in version appVersion; do
    grep -qxF "$key: $version" packaging/helm/Chart.yaml || fail "packaging/helm/Chart.yaml: set $key to $version"
done

for arch in ${record:+amd64 arm64}; do
    programs[$arch]=${programs[$arch]:-$PWD/target/programs/dist/$arch}
    [[ -d ${programs[$arch]} && $(grep ^packaging$'\t' <<<"$record" | cut -f5) == *"$(programs_digest "${programs[$arch]}")"* ]] ||
        fail "${programs[$arch]} does not have the programs that were tested: copy those, or run 'scripts/ci-full.sh packaging'"
done

install_tools
rm -rf "$out" "$work"
mkdir -p "$new"
scripts/internal/dependencies.py licenses >"$work/licenses.txt"
umoci init --layout "$work/image"
for arch in amd64 arm64; do
    programs[$arch]=$(realpath -e "${programs[$arch]:-$(scripts/dist.sh $arch)}")
    built=$("$(runnable $arch "${programs[$arch]}")/rusd" --version)
    [[ $built == *"linux/$arch"*"rusd Version: $version" ]] || fail "${programs[$arch]} is not $version for $arch: build it again"
    [[ -z $record ]] || check_commit $arch "${programs[$arch]}"
    make_archive $arch
    scripts/deb.sh $arch "${programs[$arch]}" "$new"
    make_image $arch
done
join_images
helm package packaging/helm --destination "$new"
make_sbom
cp "$work/licenses.txt" "$new/rusd-$version-licenses.txt"
if [[ -n $record ]]; then
    [[ $record == "$(scripts/ci-full.sh record 2>/dev/null)" ]] || fail "$PWD has changed during the build: run $0 again"
    echo "$record" >"$new/rusd-$version-tests.txt"
fi
(cd "$new" && sha256sum rusd* >SHA256SUMS)
mv "$new" "$out"
rm -r "$work"
ls -l "$out"
