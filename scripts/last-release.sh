#!/usr/bin/env bash
# Builds a program of the last release from git history for the upgrade tests, and prints its path. Exits with status 3
# if the history lacks that commit, as in an export or a shallow clone.
#
#   scripts/last-release.sh [PROGRAM...]    rusd, which is the default, rusdutl or rusdctl; all go into one directory
#   RUSD_TEST_LAST_RELEASE=$(scripts/last-release.sh) cargo test --workspace --test cluster upgrade -- --ignored
#
# It is a debug build without the optional features, from the release's own locked dependencies and today's toolchain.
set -euo pipefail
cd "$(dirname "$0")/.."

# Version 2.0.0.
commit=3063e35e
out=$(realpath -m "${CARGO_TARGET_DIR:-target}")/releases/$commit
(($#)) || set -- rusd

missing=() selection=()
for program; do
    [[ $program =~ ^rusd(utl|ctl)?$ ]] || { echo "usage: $0 [rusd|rusdutl|rusdctl]..." >&2 && exit 2; }
    [[ -x $out/$program ]] || missing+=("$program") selection+=(--package "${program%utl}" --bin "$program")
done

if ((${#missing[@]})); then
    if ! git cat-file -e "$commit^{commit}"; then
        echo "commit $commit is not in this clone: fetch the whole history with 'git fetch --unshallow'" >&2
        exit 3
    fi
    mkdir -p "$out"
    tree=$(mktemp -d "$out/build-XXX")
    trap 'rm -rf "$tree"' EXIT
    git archive $commit | tar -xm -C "$tree"
    cp rust-toolchain.toml "$tree"
    # The release optimizes these for its own simulations. Its checksums, compression and password hashes stay optimized:
    # they compile in seconds, and are too slow for the tests otherwise.
    for crate in raft raft-proto rusd-raft store redb; do
        selection+=(--config "profile.dev.package.$crate.opt-level=0")
    done
    (cd "$tree" && CARGO_TARGET_DIR=target CARGO_INCREMENTAL=0 cargo build --locked --no-default-features "${selection[@]}" >&2)
    for program in "${missing[@]}"; do
        mv "$tree/target/debug/$program" "$out"
    done
fi
echo "$out/$1"
