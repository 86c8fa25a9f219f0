#!/usr/bin/env bash
# Builds the static programs that are shipped, and prints their directory.
#
#   scripts/dist.sh [amd64|arm64]    the default is this host's processor
#
# PGO=1 first builds an instrumented server, and trains it with `bench train`. That is the default for this host's
# processor. A profile fits only one target, so another processor is trained under QEMU, and its default is PGO=0.
# On x86-64, PGO=1 also links the server again, with the functions that an idle member runs next to each other.
# PROFDATA=FILE skips the training, and uses an earlier rusd.profdata. The request budget shows whether it still fits.
# PROFILE=dev builds without optimization, to try the scripts. The programs carry the last commit that changed their
# sources. While that commit stays the same, a second run builds nothing, and a run after a failure repeats no
# compilation that has finished.
#
# Needs rustup, and glibc 2.34 or newer. PGO=1 needs Go, and on x86-64 valgrind. musl is not used, because its memcmp and
# memcpy are not vectorized.
set -euo pipefail
profdata=${PROFDATA:+$(realpath -e "$PROFDATA")}
cd "$(dirname "$0")/.."
source scripts/internal/programs.sh

arch=${1:-$host_arch} profile=${PROFILE:-dist}
machine=$(machine_of "$arch")
triple=$machine-unknown-linux-gnu
target=$(realpath -m "${CARGO_TARGET_DIR:-target}")
built=$target/$triple/${profile/#dev/debug} out=$target/programs/$profile/$arch
[[ $arch == "$host_arch" && $profile != dev ]] && pgo=${PGO:-1} || pgo=${PGO:-0}
[[ $pgo == [01] ]] || { echo "PGO is '$pgo': use 0 or 1" >&2 && exit 2; }
stamp=
if [[ -e .git ]]; then
    commit=$(programs_commit)
    # With another time, cargo would compile the C code and all that uses it again.
    export RUSD_GIT_SHA=${RUSD_GIT_SHA:-$commit} SOURCE_DATE_EPOCH=${SOURCE_DATE_EPOCH:-$(programs_time)}
    [[ $commit == *-dirty ]] || stamp="$commit $RUSD_GIT_SHA PGO=$pgo"
fi
if [[ -n $stamp && -f $out/stamp && $(<"$out/stamp") == "$stamp $(programs_digest "$out")" ]]; then
    echo "$out"
    exit
fi

tools=$(rustc --print target-libdir)/../bin
flags=(-Ctarget-feature=+crt-static "-Clink-arg=$PWD/packaging/static-nss.c")
# Rust makes no static PIE for ARM64. Position-independent code would only overflow the 32 KiB GOT that glibc can address.
[[ $arch != arm64 ]] || flags+=(-Crelocation-model=static)
# Code that the training never ran gets its own section, so fewer pages are resident. GNU ld does that itself.
[[ $arch != amd64 || $host_arch != amd64 ]] || flags+=("-Clink-arg=-Wl,-z,keep-text-section-prefix")
if [[ $arch != "$host_arch" ]]; then
    require "$machine-linux-gnu-gcc" "the Debian packages gcc-${machine/_/-}-linux-gnu and libc6-dev-$arch-cross"
    rustup --quiet target add "$triple"
    flags+=("-Clinker=$machine-linux-gnu-gcc")
fi

is_ordered=0
if ((pgo)) && [[ $arch == amd64 && $host_arch == amd64 ]]; then
    is_ordered=1
    require go "Go, or set PGO=0"
    require valgrind "the Debian package valgrind, or set PGO=0"
    # With this linker, lld leaves the server's inputs and options in an archive beside the server.
    install -D /dev/stdin "$target/programs/recording-linker" <<'LINKER'
#!/bin/sh
for argument; do
    [ "${previous:-} ${CARGO_BIN_NAME:-}" != "-o rusd" ] || export LLD_REPRODUCE="$argument.tar"
    previous=$argument
done
exec cc "$@"
LINKER
    flags+=("-Clinker=$target/programs/recording-linker")
fi

# Both builds need the same profile and packages, or their symbols differ and the counts match nothing. With --target,
# the flags do not apply to macros and build scripts, so those are built once.
build() { # which programs, more flags of rustc
    local all=("${flags[@]}" "${@:2}") IFS=$'\x1f'
    CARGO_ENCODED_RUSTFLAGS="${all[*]}" cargo build --locked --profile "$profile" --target "$triple" "$1"
}

train() { # directory
    local server
    rustup --quiet component add llvm-tools
    # rustc keeps dead code in an instrumented program. Some of it names versioned symbols, which the static glibc lacks.
    build --bin=rusd -Cprofile-generate --cfg=pgo_training -Clink-arg=-Wl,--gc-sections
    if [[ -f $1/rusd.profdata ]] && cmp -s "$built/rusd" "$1/rusd"; then return; fi
    rm -rf "$1"
    install -D -t "$1" "$built/rusd"
    server=$(runnable "$arch" "$1")/rusd
    LLVM_PROFILE_FILE=$1/%p.profraw RUSD_BIN=$server go -C tests/go run ./bench train
    if [[ -n $(find "$1" -name '*.profraw' -empty) ]]; then
        echo "a server left an empty profile in $1: it must exit normally after SIGTERM" >&2 && exit 1
    fi
    "$tools/llvm-profdata" merge --output "$1/merged" "$1"/*.profraw
    mv "$1/merged" "$1/rusd.profdata"
}

# The kernel maps a program 64 KiB at a time, so scattered functions make most of it resident. The trace is of the final
# code, which has the C libraries and the final inlining. Only the link is repeated, which takes seconds.
order_functions() { # directory
    local archive traced missing relocations=() functions_min=1000
    rm -rf "$1" && mkdir -p "$1/inputs"
    while read -r archive; do
        if cmp -s "${archive%.tar}" "$built/rusd"; then tar -xf "$archive" --strip-components=1 -C "$1/inputs"; fi
    done < <(find "$built" -name 'rusd*.tar')
    [[ -f $1/inputs/response.txt ]] || { echo "lld left no archive of the server's inputs: remove $built, and run this again" && exit 1; }
    sed -i '/^--strip-all$/d' "$1/inputs/response.txt"
    # lld reads all files below that directory, also those with an absolute path.
    relink() { env -C "$1/inputs" "$tools/rust-lld" -flavor gnu @response.txt -o "$1/$2" "${@:3}"; }

    relink "$1" traced -z nokeep-text-section-prefix
    # Some container engines allow a billion open files, and valgrind then fails to start.
    (($(ulimit -n) <= 65536)) || ulimit -Sn 65536
    RUSD_BIN=$1/traced go -C tests/go run ./bench trace-idle >"$1/functions"
    # A start reads all relocations, and packing them saves 2 MB. An older glibc would not apply them.
    if printf 'glibc 2.36\n%s\n' "$(getconf GNU_LIBC_VERSION)" | sort -C -V; then relocations=(-z pack-relative-relocs); fi
    relink "$1" rusd --strip-all "${relocations[@]}" --symbol-ordering-file=../functions 2>"$1/warnings" || { cat "$1/warnings" && exit 1; }
    traced=$(wc -l <"$1/functions") missing=$(wc -l <"$1/warnings")
    if ((traced < functions_min || missing * 10 > traced)); then
        echo "$1/functions has $traced functions, and lld could not place $missing: see $1/warnings."
        echo "A working trace has over $functions_min, and lld places nine in ten. PGO=0 builds without one." && exit 1
    fi
    echo "placed $((traced - missing)) of $traced functions first"
    RUSD_BIN=$1/rusd go -C tests/go test ./smoke -vet=off -count=1
}

if ((pgo)); then
    if [[ -z $profdata ]]; then
        require go "Go, or set PGO=0"
        train "$out-training" >&2
    fi
    # The tools link the same libraries, so nothing is compiled a third time.
    build --bins "-Cprofile-use=${profdata:-$out-training/rusd.profdata}"
else
    build --bins
fi
server=$built/rusd
if ((is_ordered)); then
    order_functions "$out-order" >&2
    server=$out-order/rusd
fi
install -D -t "$out" "$server" "$built"/{rusdutl,rusdctl}
[[ -z $stamp || $commit != "$(programs_commit)" ]] || echo "$stamp $(programs_digest "$out")" >"$out/stamp"
echo "$out"
