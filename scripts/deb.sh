#!/usr/bin/env bash
# Makes a Debian package, and prints its path.
#
#   scripts/deb.sh [amd64|arm64 [PROGRAMS [OUTPUT]]]    PROGRAMS is a directory from scripts/dist.sh, which runs by default
#   scripts/deb.sh --tool                               only builds cargo-deb, if there is none on the PATH
set -euo pipefail
cd "$(dirname "$0")/.."
source scripts/internal/programs.sh

require cargo "Rust, with rustup"
require cc "the Debian package build-essential"
if [[ ${1:-} != --tool ]]; then
    require go "Go, which the list of licenses and the optimized build need"
    require python3 "the Debian package python3"
    require gzip "the Debian package gzip"
    [[ -n ${2:-} ]] || require rustup "it from https://rustup.rs"
    if [[ ${1:-$host_arch} != "$host_arch" ]]; then
        machine=$(machine_of "$1")
        require "qemu-$machine" "the Debian package qemu-user"
        [[ -n ${2:-} ]] || require "$machine-linux-gnu-gcc" "the Debian packages gcc-${machine/_/-}-linux-gnu and libc6-dev-$1-cross"
    fi
fi

PATH="$PATH:$PWD/target/cargo-deb/bin"
if ! command -v cargo-deb >/dev/null; then
    # Unoptimised: it runs for seconds.
    env -u CARGO_TARGET_DIR cargo install cargo-deb --version 3.8.0 --locked --quiet --root target/cargo-deb \
        --debug --config profile.dev.debug=0 --no-default-features --features gzip
fi
[[ "${1:-}" != --tool ]] || exit 0

arch=${1:-$host_arch} output=${3:-$PWD/target/debian} share=target/share
triple=$(machine_of "$arch")-unknown-linux-gnu
programs=${2:-$(scripts/dist.sh "$arch")}
built=$(runnable "$arch" "$programs")
mkdir -p $share/{man,bash,zsh,fish} "$output"
install -D -t $share/bin "$programs"/{rusd,rusdutl,rusdctl}
for program in rusd rusdutl rusdctl; do
    "$built/$program" man | gzip -9n >$share/man/$program.1.gz
    "$built/$program" completion bash >$share/bash/$program
    "$built/$program" completion zsh >$share/zsh/_$program
    "$built/$program" completion fish >$share/fish/$program.fish
done
gzip -9n <CHANGELOG.md >$share/changelog.gz
scripts/internal/dependencies.py licenses | gzip -9n >$share/licenses.txt.gz
cargo deb --package rusd --target "$triple" --output "$output/" --no-build --no-strip --locked \
    --compress-type gzip --compress-system
