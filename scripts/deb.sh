#!/usr/bin/env bash
# Makes the Debian package of what `cargo build --release` has built, and prints its path. Builds cargo-deb if there is
# none on the PATH; with --tool it does only that. PROFILE=dev packs the debug build.
set -euo pipefail
cd "$(dirname "$0")/.."

PATH="$PATH:$PWD/target/cargo-deb/bin"
if ! command -v cargo-deb >/dev/null; then
    # Unoptimised: it runs for seconds.
    env -u CARGO_TARGET_DIR cargo install cargo-deb --version 3.8.0 --locked --quiet --root target/cargo-deb \
        --debug --config profile.dev.debug=0 --no-default-features --features gzip
fi
[[ "${1:-}" != --tool ]] || exit 0

profile="${PROFILE:-release}"
built="target/${profile/#dev/debug}"
share=target/share
mkdir -p $share/{man,bash,zsh,fish}
for program in rusd rusdutl rusdctl; do
    "$built/$program" man | gzip -9n >$share/man/$program.1.gz
    "$built/$program" completion bash >$share/bash/$program
    "$built/$program" completion zsh >$share/zsh/_$program
    "$built/$program" completion fish >$share/fish/$program.fish
done
gzip -9n <CHANGELOG.md >$share/changelog.gz
cargo deb --package rusd --profile "$profile" --no-build --no-strip --locked --compress-type gzip --compress-system
