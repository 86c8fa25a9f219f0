#!/usr/bin/env bash
# Checks the platforms other than Linux with glibc on x86-64, from Debian: see docs/guides/installing.md.
#
#   scripts/platforms.sh macos    type-checks the libraries and programs for Apple silicon, and compiles their C code
#   scripts/platforms.sh musl     installs HEAD with musl, and checks that each engine keeps a write across a kill
#                                 musl-build only compiles, so that a later `musl` is quick
#   scripts/platforms.sh arm64    runs the smoke test and the data fixtures under QEMU, and moves data from and to x86-64
#
# Needs rustup. macos needs Python with venv; musl needs Go and the package musl-tools. arm64 needs
# `scripts/release.sh tools`, and tests $PROGRAMS_ARM64, or what scripts/dist.sh builds.
set -euo pipefail
cd "$(dirname "$0")/.."
source scripts/internal/programs.sh
target_dir=$(realpath -m "${CARGO_TARGET_DIR:-target}")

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

# Runs `cargo install --git` on this clone's HEAD, as docs/guides/installing.md describes it, but unoptimized. A user has neither
# this clone's .cargo/config.toml nor its protoc, so it runs in another directory.
install_for_musl() ( # directory, flags of cargo
    clone=$PWD commit=$(git rev-parse HEAD) triple=x86_64-unknown-linux-musl
    rustup --quiet target add $triple
    # Outside the clone, rustup would choose the default toolchain, which may lack that target.
    toolchain=$(rustup show active-toolchain)
    export RUSTUP_TOOLCHAIN=${toolchain%% *}
    cd "$1"
    env -u PROTOC cargo install --locked --git "file://$clone" --rev "$commit" rusd rusdctl --debug --root . \
        --target $triple --target-dir "$target_dir/musl" "${@:2}"
)

lacks() { # feature, command
    local output
    if output=$(timeout 60 "${@:2}" 2>&1 </dev/null) || [[ $output != *"cargo feature $1"* ]]; then
        echo "${*:2} must fail for lack of the feature $1: $output" >&2 && exit 1
    fi
}

musl_build() {
    root=$(mktemp -d)
    trap 'rm -rf "$root"' EXIT
    mkdir "$root"/{full,plain}
    install_for_musl "$root/full"
    install_for_musl "$root/plain" --no-default-features
}

# Both installations must serve. The one without the optional features must name what it lacks.
musl() {
    local bin
    musl_build
    for bin in "$root"/{full,plain}/bin; do
        RUSD_BIN=$bin/rusd go -C tests/go test ./smoke -vet=off -count=1
        "$bin/rusdutl" version
        "$bin/rusdctl" version
    done
    cd "$root/plain"
    lacks s3 bin/rusd --backup-url 's3://bucket/prefix?endpoint=http://127.0.0.1:1'
    lacks azure bin/rusd --backup-url 'az://container/prefix?endpoint=http://127.0.0.1:1'
    lacks gcs bin/rusd --backup-url 'gs://bucket/prefix?endpoint=http://127.0.0.1:1'
    lacks encryption bin/rusd --backup-url "file://$root/archive" --backup-recipient age1
    lacks tui script --quiet --return --command 'bin/rusdctl top --endpoints 127.0.0.1:1' /dev/null
    # The next commit would add another copy of rusd's crates.
    rm -rf "$target_dir/musl"
}

arm64() {
    local programs server bytes
    programs=${PROGRAMS_ARM64:-$(scripts/dist.sh arm64)}
    server=$(runnable arm64 "$programs")/rusd
    RUSD_BIN=$server cargo test --workspace --locked --test compatibility data::
    RUSD_BIN=$server go -C tests/go test ./smoke -vet=off -count=1 -v -other-processor="$target_dir/debug/rusd"
    for bytes in 16384 65536; do
        QEMU_PAGESIZE=$bytes RUSD_BIN=$server go -C tests/go test ./smoke -vet=off -count=1
    done
}

case "${1:-}" in
macos) macos ;;
musl) musl ;;
musl-build) musl_build ;;
arm64) arm64 ;;
*) echo "usage: $0 macos|musl|musl-build|arm64" >&2 && exit 2 ;;
esac
