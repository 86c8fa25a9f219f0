#!/usr/bin/env bash
# Counts the instructions and allocations of a get, a put and a transaction, and fails above tests/request-budget.tsv.
#
#   scripts/request-cost.sh debug                        checks the debug build, as .ci/run does
#   scripts/request-cost.sh release                      checks the release build, as scripts/ci-full.sh does
#   scripts/request-cost.sh debug -update 'THE REASON'   records the counts as the budget
#
# Builds rusd unless RUSD_BIN names a binary. Needs valgrind.
set -euo pipefail
cd "$(dirname "$0")/.."

build=${1:-}
case $build in
    # Naming a test selects the features that .ci/run builds with.
    debug) cargo=(test --workspace --test docs --no-run) ;;
    release) cargo=(build --release) ;;
    *) echo "usage: $0 debug|release [-update REASON]" >&2 && exit 2 ;;
esac
command -v valgrind >/dev/null || { echo "valgrind is missing: install it, or run .ci/run tools" >&2 && exit 1; }
if [[ -n ${RUSD_BIN:-} && " $* " == *" -update"* && ! $RUSD_BIN -ef target/$build/rusd ]]; then
    echo "-update records target/$build/rusd, but RUSD_BIN is $RUSD_BIN: unset it" >&2 && exit 2
fi
if [[ -z ${RUSD_BIN:-} ]]; then
    cargo "${cargo[@]}" --locked
    export RUSD_BIN=$PWD/target/$build/rusd
fi
exec go -C tests/go run ./bench cost -build "$@"
