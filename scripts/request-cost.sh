#!/usr/bin/env bash
# Counts the instructions and allocations of a get, a put and a transaction, and fails above tests/request-budget.tsv.
#
#   scripts/request-cost.sh debug                        checks the debug build, as .ci/run does
#   scripts/request-cost.sh release                      checks the build of scripts/dist.sh, as scripts/ci-full.sh does
#   scripts/request-cost.sh debug -update 'THE REASON'   records the counts as the budget
#
# Builds rusd unless RUSD_BIN names a binary. Needs valgrind.
set -euo pipefail
cd "$(dirname "$0")/.."
source scripts/internal/targets.sh

build=${1:-}
case $build in
    # Naming a test selects the features that .ci/run builds with.
    debug) make=(cargo test --workspace --test docs --no-run --locked) binary=target/debug/rusd ;;
    release) make=(scripts/dist.sh) binary=target/programs/dist/$host_arch/rusd ;;
    *) echo "usage: $0 debug|release [-update REASON]" >&2 && exit 2 ;;
esac
command -v valgrind >/dev/null || { echo "valgrind is missing: install it, or run .ci/run tools" >&2 && exit 1; }
if [[ -n ${RUSD_BIN:-} && " $* " == *" -update"* && ! $RUSD_BIN -ef $binary ]]; then
    echo "-update records $binary, but RUSD_BIN is $RUSD_BIN: unset it" >&2 && exit 2
fi
if [[ -z ${RUSD_BIN:-} ]]; then
    PROFILE=dist "${make[@]}"
    export RUSD_BIN=$PWD/$binary
fi
exec go -C tests/go run ./bench cost -build "$@"
