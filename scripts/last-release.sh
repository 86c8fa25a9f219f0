#!/usr/bin/env bash
# Builds the debug binary of the last release (or of COMMIT) from git history, and prints its path. Exits with status 3
# if the history lacks that commit, as in an export or a shallow clone. A second argument names another program.
#
#   RUSD_TEST_LAST_RELEASE=$(scripts/last-release.sh) cargo test --workspace --test cluster upgrade -- --ignored
#
# Run it after `cargo test --workspace --no-run`: it starts from a copy of the dependencies in target/debug, so only the
# release's own crates are compiled. It changes nothing in target/debug.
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
mkdir -p "$tree/target/debug"
trap 'rm -rf "$tree"' EXIT
git archive "$commit" | tar -xm -C "$tree"
# cargo reuses a dependency only if it was built with the same profile. The profiles end both manifests.
{
    git show "$commit:Cargo.toml" | sed '/^\[profile\./,$d'
    sed -n '/^\[profile\./,$p' Cargo.toml
} >"$tree/Cargo.toml"
if [[ -d $target/debug/deps ]]; then
    (
        cd "$target/debug"
        find .fingerprint build deps -mindepth 1 -maxdepth 1 \( ! -path 'deps/*' -o -name 'lib*' -o -name '*.d' \) \
            ! -name '*rusd*' ! -name 'store-*' ! -name 'libstore-*' | tar -cf - --format=pax -T -
    ) | tar -xf - -C "$tree/target/debug"
fi

programs=(--bin rusd --bin rusdutl)
[[ ! -d $tree/ctl ]] || programs+=(--bin rusdctl)
# The model checker turns this feature on in target/debug. Without it, everything that uses serde is compiled again.
! grep -q '^serde\.workspace' "$tree/Cargo.toml" || programs+=(--features serde/rc)
# Naming a test gives the dependencies the features that they have in `cargo test`.
(
    cd "$tree"
    CARGO_TARGET_DIR=target CARGO_INCREMENTAL=0 cargo build --workspace --locked "${programs[@]}" --test config_log >&2
)
for name in rusd rusdutl rusdctl; do
    [[ ! -e $tree/target/debug/$name ]] || mv "$tree/target/debug/$name" "$target/releases/$name-$commit"
done
[[ -x $binary ]] || { echo "commit $commit has no program '$program': use rusd, rusdutl or rusdctl" >&2 && exit 2; }
echo "$binary"
