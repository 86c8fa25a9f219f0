# shellcheck shell=bash
# Describes the shipped programs: their processors, version, commit and digest. Source it in the repository's root.

# shellcheck disable=SC2034
version=$(grep -m1 -oP '^version = "\K[^"]+' Cargo.toml)

# Debian, Go and OCI call the two processors amd64 and arm64.
host_arch=$(uname -m)
host_arch=${host_arch/x86_64/amd64} host_arch=${host_arch/aarch64/arm64}

# Prints the name that Rust, GCC and QEMU use.
machine_of() {
    case $1 in
        amd64) echo x86_64 ;;
        arm64) echo aarch64 ;;
        *) echo "unknown processor '$1': use amd64 or arm64" >&2 && return 2 ;;
    esac
}

require() { # program, where it comes from
    command -v "$1" >/dev/null || { echo "$1 is missing: install $2" >&2 && exit 1; }
}

# Usage: runnable ARCH DIRECTORY
#
# Prints a directory whose programs run on this host: the same one, or one with scripts that start them under QEMU.
runnable() {
    local qemu program
    [[ $1 != "$host_arch" ]] || { echo "$2" && return; }
    qemu=qemu-$(machine_of "$1")
    require "$qemu" "the Debian package qemu-user"
    mkdir -p "$2/emulated"
    for program in rusd rusdutl rusdctl; do
        # QEMU's default processor has pointer authentication, which is slow to emulate.
        printf '#!/bin/bash\nexec %s -cpu %s %q "$@"\n' "$qemu" "$([[ $1 == arm64 ]] && echo neoverse-n1 || echo max)" \
            "$2/$program" >"$2/emulated/$program"
        chmod +x "$2/emulated/$program"
    done
    echo "$2/emulated"
}

# The files that the programs are built from, as git pathspecs.
readonly program_sources=(
    Cargo.toml Cargo.lock rust-toolchain.toml .cargo actors crates ctl proto proxy server src
    packaging/static-nss.c scripts/dist.sh 'tests/go/bench/train*' ':!*.md' ':!*/tests/*'
)

has_changes() { [[ -n $(git status --porcelain --untracked-files=all -- "$@") ]]; }

# The last commit that changed the programs' sources, with "-dirty" if the working tree differs from it.
programs_commit() {
    local commit
    commit=$(git log -1 --format=%H -- "${program_sources[@]}")
    if has_changes "${program_sources[@]}"; then echo "${commit:0:8}-dirty"; else echo "${commit:0:8}"; fi
}

# Fails unless the programs in a directory carry that commit.
check_commit() { # processor, directory
    local built
    built=$("$(runnable "$1" "$2")/rusd" --version | sed -n 's/^Git SHA: //p')
    [[ $built == "$(programs_commit)" ]] ||
        { echo "$2 is of commit '$built', not of $(programs_commit): build it again" >&2 && false; }
}

programs_time() { git log -1 --format=%ct -- "${program_sources[@]}"; }

short_hash() { sha256sum | cut -c1-16; }

programs_digest() { cat "$1"/{rusd,rusdutl,rusdctl} | short_hash; } # directory
