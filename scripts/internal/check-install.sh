#!/usr/bin/env bash
# Runs `cargo install --git` on this clone's HEAD, as docs/installing.md describes it, but unoptimized. Then it installs
# without the optional features, and checks that the programs name what they lack.
#
# It builds for musl, which no other test does. Needs rustup, Go and the package musl-tools.
set -euo pipefail
cd "$(dirname "$0")/../.."
triple=x86_64-unknown-linux-musl
rustup target add $triple
clone=$PWD commit=$(git rev-parse HEAD) root=$(mktemp -d)
trap 'rm -rf "$root"' EXIT
# A user has neither this clone's .cargo/config.toml nor its protoc.
cd "$root"
unset PROTOC

install_and_serve() {
    cargo install --locked --git "file://$clone" --rev "$commit" rusd rusdctl --debug --root . \
        --target $triple --target-dir target "$@"
    RUSD_BIN=$root/bin/rusd go -C "$clone/tests/go" test ./smoke -vet=off -count=1
    bin/rusdutl version
    bin/rusdctl version
}

lacks() { # feature, command
    local output
    if output=$(timeout 60 "${@:2}" 2>&1 </dev/null) || [[ $output != *"cargo feature $1"* ]]; then
        echo "${*:2} must fail for lack of the feature $1: $output" >&2 && exit 1
    fi
}

install_and_serve
install_and_serve --no-default-features
lacks s3 bin/rusd --backup-url 's3://bucket/prefix?endpoint=http://127.0.0.1:1'
lacks azure bin/rusd --backup-url 'az://container/prefix?endpoint=http://127.0.0.1:1'
lacks gcs bin/rusd --backup-url 'gs://bucket/prefix?endpoint=http://127.0.0.1:1'
lacks encryption bin/rusd --backup-url "file://$root/archive" --backup-recipient age1
lacks tui script --quiet --return --command 'bin/rusdctl top --endpoints 127.0.0.1:1' /dev/null
