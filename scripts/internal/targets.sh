# shellcheck shell=bash
# The processors that rusd is released for. Debian, Go and OCI call them amd64 and arm64.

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
