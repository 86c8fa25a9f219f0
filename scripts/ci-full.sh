#!/usr/bin/env bash
# The release proof: the long forms of the tests, the artifacts, other platforms and Kubernetes. Run it after .ci/run.
#
#   scripts/ci-full.sh               the steps that have not passed for this version
#   scripts/ci-full.sh STEP...       these steps, even if they have passed; --help lists them
#   scripts/ci-full.sh try STEP...   the same without a record, with $RUSD_BIN or the debug build as the shipped server
#   scripts/ci-full.sh record        runs nothing: prints the record, or fails and names the steps that it lacks
#
# `moved` stands for the steps that .ci/run leaves to the proof. Each step writes its result to tests/release-record.tsv.
# docs/dev/releasing.md says which steps to run again after a fix.
set -euo pipefail
cd "$(dirname "$0")/.."
trial=
if [[ ${1:-} == try ]]; then
    trial=$(realpath -m "${RUSD_BIN:-target/debug/rusd}")
    shift
    (($#)) || set -- --help
else
    # A step that these variables shorten, or point at other programs, must not count as passed.
    unset "${!RUSD_@}" GOFLAGS PROFILE UPDATE_GOLDENFILES
    [[ ${PGO:-} == 1 ]] || unset PGO
fi
source .ci/run
source scripts/internal/programs.sh
logs=$PWD/target/ci-full
unset RUSD_BIN

readonly record=tests/release-record.tsv
steps=(
    upgrade go helm apiserver explore simulation arm64 packaging install test features kubernetes dist soak floods sweep
)
moved=()
for name in "${proof_only_steps[@]}"; do
    [[ " ${steps[*]} " == *" $name "* ]] || moved+=("$name")
done
steps+=("${moved[@]}")

# The first five steps mostly wait, so the simulator and two builds use the idle CPU time beside them. The steps from
# `kubernetes` on assert on real time, and run alone.
proof_plan="
    prepare! build-shipped! simulation& build-arm64& build-musl& upgrade go helm apiserver explore
    simulation build-arm64 build-musl arm64 packaging install test features kubernetes dist soak floods sweep ${moved[*]}
"

has_chosen() { # steps
    local name
    for name; do
        [[ " ${chosen[*]} " != *" $name "* ]] || return 0
    done
    return 1
}

# Sets $programs to the directory of the shipped programs for a processor, and notes their digest for the record.
# scripts/dist.sh builds them only once for each commit of their sources. PROGRAMS_AMD64 and PROGRAMS_ARM64 name
# directories that it has built elsewhere.
find_shipped() {
    local given=PROGRAMS_${1^^}
    programs=${!given:-$(scripts/dist.sh "$1")}
    programs=$(realpath -e "$programs")
    [[ -z ${!given:-} ]] || check_commit "$1" "$programs"
    programs_digest "$programs" >>"$logs/$step.programs"
}

# The debug build also has rusd-history, which checks the histories of the Go suites. Naming a test gives the
# dependencies the features that they have in `cargo test`.
use_debug_server() {
    cargo build --workspace --locked --bins --example soak --test config_log
    export RUSD_BIN=$debug/rusd
}

use_shipped_server() {
    [[ -n $trial ]] || find_shipped "$host_arch"
    [[ $trial != "$debug/rusd" ]] || use_debug_server
    export RUSD_BIN=${trial:-$programs/rusd}
}

use_server() {
    use_debug_server
    use_shipped_server
}

# Neither apt nor rustup can run twice at once, so this also installs what the background steps need.
step_prepare() {
    step_tools
    GOGC=400 scripts/tools.sh etcd older-etcd etcd-patches clients seaweedfs azurite
    if has_chosen arm64 packaging; then
        scripts/release.sh tools
        rustup --quiet target add aarch64-unknown-linux-gnu
        [[ ${PGO:-} != 1 ]] || rustup --quiet component add llvm-tools
    fi
    # The two programs share their dependencies, so they are built together.
    if has_chosen helm; then scripts/last-release.sh rusd rusdctl; fi
    if has_chosen install; then
        install_missing musl-gcc:musl-tools
        rustup --quiet target add x86_64-unknown-linux-musl
    fi
}

step_build_shipped() { find_shipped "$host_arch"; }

step_build_arm64() { find_shipped arm64; }

step_build_musl() { scripts/platforms.sh musl-build; }

step_dist() {
    use_shipped_server
    scripts/bench.sh cost release
}

step_arm64() {
    find_shipped arm64
    PROGRAMS_ARM64=$programs scripts/platforms.sh arm64
}

step_packaging() {
    install_missing systemd-analyze:systemd groff:groff-base adduser:adduser
    find_shipped amd64
    find_shipped arm64
    scripts/release.sh trial
    ARTIFACTS=target/artifacts-trial scripts/check-packaging.sh
}

step_test() { RUSD_TEST_LONG=1 cargo test --workspace --locked --no-fail-fast; }

step_go() {
    local status=0 program
    # These inject faults with LD_PRELOAD, as the explorer does. The shipped programs are static, and ignore it.
    local preloading='TestAKillAtAnyStepLeavesEtcds|TestProbesFailAndSignalsWork|TestRevertSurvivesAKillAtEveryCall'
    # Tests skip a program that is missing. The proof must not pass without them.
    for program in target/go-bin/etcd-3.4 target/seaweedfs/bin/weed; do
        [[ -x $program ]] || { echo "error: $program is missing: see the output of the step prepare" && false; }
    done
    scripts/tools.sh helm
    use_server
    test_go_suites 'apiserver explorer helm sweep' "$preloading" || status=1
    export RUSD_BIN=$debug/rusd
    go_test ./adopt ./backup -p 2 -run "$preloading" || status=1
    go_test ./explorer || status=1
    return $status
}

step_floods() {
    use_shipped_server
    test_go_alone '' -short=false
}

step_helm() { test_helm -short=false; }

step_apiserver() {
    use_shipped_server
    scripts/tools.sh helm
    go_test ./apiserver -v
}

step_sweep() {
    use_shipped_server
    GOGC=800 go_test ./sweep -v -parallel 3 -timeout 3h -trials=chosen
}

step_explore() {
    use_debug_server
    scripts/faults.sh 600
}

step_simulation() { cargo run --release --locked -p rusd-simulation -- --seeds 5000 --seed $(((RANDOM << 15) + RANDOM)); }

# The debug build optimizes the engine `store`.
step_soak() {
    local engine
    use_server
    "$debug/examples/soak" target 120
    for engine in redb sled store; do
        scripts/bench.sh soak -duration 40s -compact-every 20s -engine $engine
    done
}

# Without the optional features. The tests' dependencies would turn them on again.
step_features() { cargo clippy --locked --no-default-features -- -D warnings; }

step_install() { scripts/platforms.sh musl; }

step_kubernetes() {
    use_shipped_server
    scripts/k8s.sh short
}

# The checksum detects an edit by hand or by a merge. It is no signature.
with_checksum() { printf '%s\t%s\n' "$1" "$(short_hash <<<"$1")"; }

# Prints "ok" if the step has passed for this version, and otherwise the reason. A later commit does not void a row.
standing_of() {
    local row result tested
    row=$(grep -s "^$1"$'\t' "$record" || true)
    IFS=$'\t' read -r _ result tested _ <<<"$row"
    if [[ -z $row ]]; then
        echo "it has not run"
    elif [[ $row != "$(with_checksum "${row%$'\t'*}")" ]]; then
        echo "its row was edited"
    elif [[ $tested != "$version" ]]; then
        echo "it has run only for version $tested"
    else
        echo "$result"
    fi
}

# Replaces a step's row.
write_row() ( # step, result, commit, digests of the programs, seconds, CPU seconds
    processor=$(sed -n '/^model name/{s/.*: //p;q}' /proc/cpuinfo)
    row=$(printf '%s\t' "$1" "$2" "$version" "${@:3}" "$(date --utc +%F)")"$(nproc) x ${processor:-$(uname -m)}"
    exec 9>target/record.lock
    flock 9
    {
        echo "# The latest result of each step of scripts/ci-full.sh. Only that script writes this file."
        printf '# step\tresult\tversion\tcommit\tprograms\tseconds\tCPU seconds\tdate\tprocessor\tchecksum\n'
        {
            [[ ! -e $record ]] || sed -e '/^#/d' -e "/^$1\t/d" "$record"
            with_checksum "$row"
        } | LC_ALL=C sort
    } >target/record.new
    mv target/record.new "$record"
)

# Prints the record if all steps have passed, and otherwise fails with the reasons.
check_record() {
    local name standing commit lacking=0
    for name in "${steps[@]}"; do
        standing=$(standing_of "$name")
        [[ $standing == ok ]] || { echo "$name: $standing" >&2 && lacking=$((lacking + 1)); }
    done
    ((lacking == 0)) || { echo "$record lacks $lacking of ${#steps[@]} steps: run scripts/ci-full.sh" >&2 && return 1; }
    for name in "${steps[@]}"; do
        commit=$(grep "^$name"$'\t' "$record" | cut -f4)
        git diff --quiet "$commit" HEAD -- "${program_sources[@]}" 2>/dev/null ||
            echo "note: $name tested commit $commit, and the programs' sources have changed since" >&2
    done
    cat "$record"
}

# A row names a commit, so the working tree must not differ from it.
check_committed() { # all or no: whether untracked files count
    [[ -e .git && -z $(git status --porcelain --untracked-files="$1" -- . ":!$record") ]] && return
    echo "error: $PWD has uncommitted changes, or is no git clone: commit them, or use '$0 try STEP'"
    return 1
}

# The row says "unfinished" while the step runs, so an interrupted or hung run leaves no earlier "ok".
run_and_record() {
    local step=$1 commit status wall cpu digests
    : >"$logs/$step.programs"
    if [[ -n $trial || " ${steps[*]} " != *" $step "* ]]; then
        run_step "$step"
    # A failed test can leave a new file, which must not stop the later steps.
    elif ! check_committed no | tee "$logs/$step.log"; then
        echo "1 0 0" >"$logs/$step.result"
    else
        commit=$(git rev-parse --short=8 HEAD)
        write_row "$step" unfinished "$commit" - 0 0
        run_step "$step"
        read -r status wall cpu <"$logs/$step.result"
        digests=$(paste -sd, "$logs/$step.programs")
        write_row "$step" "$(verdict_of "$status")" "$commit" "${digests:--}" "$wall" "$cpu"
    fi
}

chosen=() runner=run_and_record
if (($# == 0)); then
    for name in "${steps[@]}"; do
        if [[ $(standing_of "$name") == ok ]]; then echo "$name has passed for $version"; else chosen+=("$name"); fi
    done
elif [[ $* != record ]]; then
    check_step_names "${steps[*]} moved" "$@"
    for name; do
        if [[ $name == moved ]]; then chosen+=("${moved[@]}"); else chosen+=("$name"); fi
    done
    ((${#chosen[@]})) || echo "no step has moved from the gate to the proof, so nothing was checked"
fi

if ((${#chosen[@]})); then
    [[ -n $trial ]] || check_committed all >&2
    omitted=()
    for name in "${steps[@]}"; do
        has_chosen "$name" || omitted+=("$name")
    done
    [[ -z $trial ]] && has_chosen upgrade go helm apiserver packaging kubernetes dist soak floods sweep || omitted+=(build-shipped)
    has_chosen arm64 packaging || omitted+=(build-arm64)
    has_chosen install || omitted+=(build-musl)
    run_steps "$(plan_without "$proof_plan" "${omitted[@]}")"
fi
[[ $# != 0 && $* != record ]] || check_record
