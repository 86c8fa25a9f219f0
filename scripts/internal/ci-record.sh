# shellcheck shell=bash
# Reads and writes the record of scripts/ci-full.sh: see docs/dev/releasing.md. Source it in the repository's root.

source scripts/internal/sources.sh

readonly record=tests/release-record.tsv

list_files() { if has_changes "$@"; then echo uncommitted; else git ls-files --stage -- "$@"; fi; }

# Prints the hash of a step's sources. Fails if they have uncommitted changes, or if there is no repository.
sources_hash() {
    local files
    [[ -e .git ]] && files=$(sources_of "$1" list_files) && [[ -n $files ]] && ! grep -qx uncommitted <<<"$files" &&
        short_hash <<<"$files"
}

# The checksum detects an edit by hand or by a merge. It is no signature.
with_checksum() { printf '%s\t%s\n' "$1" "$(short_hash <<<"$1")"; }

row_of() { grep -s "^$1"$'\t' "$record" || true; }

# Prints "ok" if the step has passed on its present sources, and otherwise the reason.
standing_of() {
    local row result tested present
    row=$(row_of "$1")
    IFS=$'\t' read -r _ result _ tested _ <<<"$row"
    if ! present=$(sources_hash "$1"); then
        echo "its sources are not committed"
    elif [[ -z $row ]]; then
        echo "it has not run"
    elif [[ $row != "$(with_checksum "${row%$'\t'*}")" ]]; then
        echo "its row was edited"
    elif [[ $tested != "$present" ]]; then
        echo "its sources have changed"
    else
        echo "$result"
    fi
}

# Replaces a step's row.
write_row() ( # step, result, seconds, hash of the sources, digests of the programs
    processor=$(sed -n '/^model name/{s/.*: //p;q}' /proc/cpuinfo)
    row=$(printf '%s\t' "$@" "$(date --utc +%F)")"$(nproc) x ${processor:-$(uname -m)}"
    mkdir -p target
    exec 9>target/record.lock
    flock 9
    {
        echo "# The latest result of each step of scripts/ci-full.sh. Only that script writes this file."
        printf '# step\tresult\tseconds\tsources\tprograms\tdate\tprocessor\tchecksum\n'
        {
            [[ ! -e $record ]] || sed -e '/^#/d' -e "/^$1\t/d" "$record"
            with_checksum "$row"
        } | LC_ALL=C sort
    } >target/record.new
    mv target/record.new "$record"
)

# Prints the record if all of these steps have passed, and otherwise fails with the reasons.
check_record() {
    local name standing lacking=0
    for name; do
        standing=$(standing_of "$name")
        [[ $standing == ok ]] || { echo "$name: $standing" >&2 && lacking=$((lacking + 1)); }
    done
    ((lacking == 0)) || { echo "$record lacks $lacking of $# steps: run scripts/ci-full.sh" >&2 && return 1; }
    cat "$record"
}
