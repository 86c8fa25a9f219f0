#!/usr/bin/env bash
# The release proof: the long forms of the tests, the artifacts, other platforms and Kubernetes. Run it after .ci/run.
#
#   scripts/ci-full.sh               the steps that have not passed on their present sources, one at a time
#   scripts/ci-full.sh STEP...       these steps, even if they have passed; --help lists them
#   scripts/ci-full.sh try STEP...   the same without a record, with $RUSD_BIN or the debug build as the shipped server
#   scripts/ci-full.sh record        runs nothing: prints the record, or fails and names the steps that it lacks
#
# Each step builds what it needs, and writes its result to tests/release-record.tsv. Commit that file to continue on
# another machine.
set -euo pipefail
cd "$(dirname "$0")/.."
logs=$PWD/target/ci-full debug=$PWD/target/debug trial=
if [[ ${1:-} == try ]]; then
    trial=$(realpath -m "${RUSD_BIN:-$debug/rusd}")
    shift
    (($#)) || set -- --help
else
    # A step that these variables shorten, or point at other programs, must not count as passed.
    unset "${!RUSD_@}" "${!DIFF_@}" GOFLAGS PROFILE UPDATE_GOLDENFILES
    [[ ${PGO:-} == 1 ]] || unset PGO
fi
source scripts/internal/ci-steps.sh
source scripts/internal/ci-record.sh
source scripts/internal/targets.sh
share_go_builds

# Builds the shipped programs for a processor, and notes them for the record. Sets $programs to their directory.
# PROGRAMS_AMD64 and PROGRAMS_ARM64 name directories that scripts/dist.sh has built elsewhere.
build_shipped() {
    local given=PROGRAMS_${1^^}
    programs=${!given:-$(scripts/dist.sh "$1")}
    programs=$(realpath -e "$programs")
    [[ -z ${!given:-} ]] || check_commit "$1" "$programs"
    programs_digest "$programs" >>"$logs/$step.programs"
}

use_shipped() {
    [[ -n $trial ]] || build_shipped "$host_arch"
    [[ $trial != "$debug/rusd" ]] || build_debug
    export RUSD_BIN=${trial:-$programs/rusd}
}

# The programs of the debug build, among them rusd-history, which checks the histories of the Go suites. Naming a test
# gives the dependencies the features that they have in `cargo test`.
build_debug() { cargo build --workspace --locked --bins --example soak --test config_log; }

step_prepare() {
    step_tools
    install_go_tools all
}

step_dist() {
    use_shipped
    scripts/request-cost.sh release
}

step_arm64() {
    scripts/release.sh tools
    build_shipped arm64
    scripts/platforms.sh arm64
}

step_packaging() {
    scripts/release.sh tools
    build_shipped amd64
    build_shipped arm64
    scripts/release.sh trial
    ARTIFACTS=target/artifacts-trial scripts/check-packaging.sh
}

step_test() { RUSD_TEST_LONG=1 cargo test --workspace --locked --no-fail-fast; }

# Fails without the git history, because no release may go out without this step.
step_upgrade() {
    local release
    build_debug
    use_shipped
    release=$(scripts/last-release.sh)
    RUSD_TEST_SERVER=$RUSD_BIN test_upgrade_from_last_release "$release"
}

step_go() {
    local status=0
    # These inject faults with LD_PRELOAD, as the explorer does. The shipped programs are static, and ignore it.
    local preloading='TestAKillAtAnyStepLeavesEtcds|TestProbesFailAndSignalsWork|TestRevertSurvivesAKillAtEveryCall'
    build_debug
    use_shipped
    test_go_suites 'apiserver|explorer|helm|sweep' "$preloading" || status=1
    export RUSD_BIN=$debug/rusd
    go_test ./adopt ./backup -p 2 -run "$preloading" || status=1
    go_test ./explorer || status=1
    return $status
}

step_floods() {
    use_shipped
    test_go_alone -short=false
}

step_helm() {
    build_debug
    use_shipped
    test_helm -short=false
}

step_apiserver() {
    use_shipped
    scripts/helm.sh tools
    go_test ./apiserver -v
}

step_sweep() {
    use_shipped
    GOGC=800 RUSD_SWEEP_TRIALS=chosen go_test ./sweep -v -parallel 3 -timeout 3h
}

step_explore() {
    build_debug
    RUSD_BIN=$debug/rusd scripts/faults.sh 600
}

step_simulation() { scripts/simulate.sh --seed $(((RANDOM << 15) + RANDOM)); }

# The debug build optimizes the engine `store`.
step_soak() {
    local engine
    build_debug
    "$debug/examples/soak" target 120
    use_shipped
    for engine in redb sled store; do
        scripts/soak.sh --short -engine $engine
    done
}

# Without the optional features. The tests' dependencies would turn them on again.
step_analysis() { cargo clippy --locked --no-default-features -- -D warnings; }

step_install() {
    command -v musl-gcc >/dev/null || apt_install musl-tools
    scripts/internal/check-install.sh
}

step_kubernetes() {
    use_shipped
    scripts/k8s.sh short
}

# The row says "unfinished" while the step runs, so an interrupted or hung run leaves no earlier "ok".
run_and_record() {
    local step=$1 hash status seconds digests
    : >"$logs/$step.programs"
    if [[ -n $trial || $step == prepare ]]; then
        run_step "$step"
        return
    fi
    if hash=$(sources_hash "$step"); then
        write_row "$step" unfinished 0 "$hash" -
        run_step "$step"
        read -r status seconds <"$logs/$step.result"
        digests=$(paste -sd, "$logs/$step.programs")
        if [[ $hash == "$(sources_hash "$step")" ]]; then
            write_row "$step" "$(verdict_of "$status")" "$seconds" "$hash" "${digests:--}"
            return
        fi
    fi
    echo "error: the sources of $step have changed: commit them, or use '$0 try $step'" | tee -a "$logs/$step.log"
    echo "1 ${seconds:-0}" >"$logs/$step.result"
}

steps=(
    dist arm64 packaging test upgrade go floods helm apiserver sweep explore simulation soak analysis
    install kubernetes
)
chosen=("$@") runner=run_and_record
if [[ $* == record ]]; then
    chosen=()
elif (($#)); then
    check_step_names "${steps[*]}" "$@"
else
    for name in "${steps[@]}"; do
        if [[ $(standing_of "$name") == ok ]]; then echo "$name has passed on its present sources"; else chosen+=("$name"); fi
    done
fi
((${#chosen[@]} == 0)) || run_steps "prepare! ${chosen[*]}"
[[ $# != 0 && $* != record ]] || check_record "${steps[@]}"
