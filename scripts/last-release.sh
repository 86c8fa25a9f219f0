#!/usr/bin/env bash
# Builds the debug binary of the last release (or of COMMIT) from git history, and prints its path. Exits with status 3
# if the history lacks that commit, as in an export or a shallow clone. A second argument names another program.
#
#   RUSD_TEST_LAST_RELEASE=$(scripts/last-release.sh) cargo test --workspace --test cluster upgrade -- --ignored
#
# The release has its own locked dependencies, and is compiled by today's toolchain.
set -euo pipefail
cd "$(dirname "$0")/.."

commit=${1:-da81d51c}
program=${2:-rusd}
target=$(mkdir -p "${CARGO_TARGET_DIR:-target}" && cd "${CARGO_TARGET_DIR:-target}" && pwd)
binary=$target/releases/$program-$commit
if [[ -x $binary ]]; then
    echo "$binary"
    exit
fi
if ! git cat-file -e "$commit^{commit}"; then
    echo "commit $commit is not in this clone: fetch the whole history with 'git fetch --unshallow'" >&2
    exit 3
fi

tree=$target/releases/$commit
rm -rf "$tree"
mkdir -p "$tree"
trap 'rm -rf "$tree"' EXIT
git archive "$commit" | tar -xm -C "$tree"
cp rust-toolchain.toml "$tree"

programs=(--bin rusd --bin rusdutl)
[[ ! -d $tree/ctl ]] || programs+=(--bin rusdctl)
(
    cd "$tree"
    CARGO_TARGET_DIR=target CARGO_INCREMENTAL=0 cargo build --workspace --locked "${programs[@]}" >&2
)
for name in rusd rusdutl rusdctl; do
    [[ ! -e $tree/target/debug/$name ]] || mv "$tree/target/debug/$name" "$target/releases/$name-$commit"
done
[[ -x $binary ]] || { echo "commit $commit has no program '$program': use rusd, rusdutl or rusdctl" >&2 && exit 2; }
echo "$binary"
