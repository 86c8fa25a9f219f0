#!/usr/bin/env bash
# Checks the platforms other than Linux with glibc on x86-64, from Debian: see docs/installing.md.
#
#   scripts/platforms.sh macos    type-checks the libraries and programs for Apple silicon, and compiles their C code
#   scripts/platforms.sh musl     installs HEAD with musl, and checks that each engine keeps a write across a kill
#   scripts/platforms.sh arm64    runs the smoke test and the data fixtures under QEMU, and moves data from and to x86-64
#
# Needs rustup. macos needs Python with venv; musl needs Go and the package musl-tools. arm64 needs
# `scripts/release.sh tools`, and tests $PROGRAMS_ARM64, or what scripts/dist.sh builds.
set -euo pipefail
cd "$(dirname "$0")/.."
source scripts/internal/targets.sh
target_dir="${CARGO_TARGET_DIR:-$PWD/target}"

macos() {
    local zig=$target_dir/zig
    rustup target add aarch64-apple-darwin
    # Zig has a C compiler and the C headers of macOS. It lacks Apple's frameworks, so nothing can be linked.
    [[ -x $zig/bin/pip ]] || python3 -m venv "$zig"
    "$zig/bin/pip" install --quiet --disable-pip-version-check ziglang==0.17.1
    cat >"$zig/cc" <<'WRAPPER'
#!/usr/bin/env bash
# Zig has names of its own for targets. It lacks the headers of CommonCrypto, which mimalloc uses from macOS 10.15 on.
arguments=()
[[ $* != *mimalloc* ]] || arguments=(-DMAC_OS_X_VERSION_MIN_REQUIRED=101400)
for argument; do [[ $argument == --target=* ]] || arguments+=("$argument"); done
exec "${0%/*}"/lib/python*/site-packages/ziglang/zig cc -target aarch64-macos "${arguments[@]}"
WRAPPER
    chmod +x "$zig/cc"
    CC_aarch64_apple_darwin=$zig/cc AR_aarch64_apple_darwin=ar ZIG_GLOBAL_CACHE_DIR=$zig/cache \
        cargo check --workspace --lib --bins --locked --target aarch64-apple-darwin
}

arm64() {
    local programs server bytes
    programs=${PROGRAMS_ARM64:-$(scripts/dist.sh arm64)}
    server=$(runnable arm64 "$programs")/rusd
    RUSD_TEST_SERVER=$server cargo test --workspace --locked --test compatibility data::
    RUSD_BIN=$server RUSD_TEST_OTHER_PROCESSOR=$target_dir/debug/rusd go -C tests/go test ./smoke -vet=off -count=1 -v
    for bytes in 16384 65536; do
        QEMU_PAGESIZE=$bytes RUSD_BIN=$server go -C tests/go test ./smoke -vet=off -count=1
    done
}

case "${1:-}" in
macos) macos ;;
musl) scripts/internal/check-install.sh ;;
arm64) arm64 ;;
*) echo "usage: $0 macos|musl|arm64" >&2 && exit 2 ;;
esac
