#!/usr/bin/env bash
# The long forms of the tests, the artifacts of a release, other platforms and Kubernetes. Run it after .ci/run, which
# has the other linters, before a release.
#
#   scripts/ci-full.sh            the steps that have not passed on this commit, one at a time
#   scripts/ci-full.sh STEP...    these steps, even if they have passed; --help lists them
#   scripts/ci-full.sh record     runs nothing: prints the results, or fails unless all steps have passed on this commit
#
# Each step builds what it needs. A result counts for a commit only if the working tree has no changes. To forget all
# results, delete target/ci-full.
set -euo pipefail
cd "$(dirname "$0")/.."
logs=$PWD/target/ci-full resume=1
source scripts/ci-steps.sh

# A step that these variables shorten, or point at other programs, must not count as passed.
unset "${!RUSD_SWEEP_@}" "${!RUSD_EXPLORE_@}" "${!PROGRAMS_@}" RUSD_TEST_{CASES,ROUNDS,SERVER} DIFF_SEQUENCES PROFILE PGO

# Several suites inject faults with LD_PRELOAD, which the static programs of scripts/dist.sh ignore.
export RUSD_BIN=$PWD/target/release/rusd

step_release() {
    cargo build --release --locked
    ls -l target/release/rusd
}

# The debug build has rusd-history, which checks the histories of the Go suites. Naming a test gives the dependencies the
# features that they have in the step build.
prepare_go_suites() {
    step_go_tools
    step_release
    cargo build --workspace --locked --bin rusd-history --test config_log
}

step_test() { RUSD_TEST_LONG=1 cargo test --workspace --locked --no-fail-fast; }

step_dist() { scripts/dist.sh; }

step_request_cost() { env -u RUSD_BIN scripts/request-cost.sh release; }

step_faults() { scripts/faults.sh relay 300; }

step_explore() {
    prepare_go_suites
    scripts/faults.sh 3600
}

# Fails without the git history, because no release may go out without this step.
step_upgrade() {
    local last older oldest
    prepare_go_suites
    last="$(scripts/last-release.sh)"
    older="$(scripts/last-release.sh 2ff4538)"
    oldest="$(scripts/last-release.sh d290ad7)"
    test_upgrade_from_last_release "$last"
    # That release has no bounds on history and no automatic membership.
    test_upgrade_from "$older"
    RUSD_TEST_RELEASE_2FF4538=$older go -C tests/go test ./ctl ./membership -p 1 -count=1 -run BesideRelease2ff4538
    # That release has no backup, quotas, apply modes or adoption, and cannot open a data directory after an upgrade.
    test_rolling_upgrade_from "$oldest"
    RUSD_TEST_RELEASE_D290AD7=$oldest go -C tests/go test ./neighbours ./ctl ./adopt -p 1 -count=1 -timeout 30m \
        -run 'ReleaseD290ad7|PoliciesExclude|AKillAtAnyStepLeavesEtcds'
}

step_simulation() { scripts/simulate.sh; }

step_go() {
    prepare_go_suites
    scripts/older-etcd.sh all
    go -C tests/go test ./... -p 1 -count=1 -timeout 60m
}

# The sweep has six parts, so that each can have a runner of its own.
sweep() { # test, scenarios
    prepare_go_suites
    RUSD_SWEEP_TRIALS=all RUSD_SWEEP_SCENARIOS=$2 go -C tests/go test ./sweep -run "^$1\$" -count=1 -timeout 12h
}

step_sweep_store_1() { sweep TestStore '^[a-q]'; }
step_sweep_store_2() { sweep TestStore '^[^a-q]'; }
step_sweep_redb_1() { sweep TestRedb '^[a-q]'; }
step_sweep_redb_2() { sweep TestRedb '^[^a-q]'; }
step_sweep_sled_1() { sweep TestSled '^[a-q]'; }
step_sweep_sled_2() { sweep TestSled '^[^a-q]'; }

step_store_soak() { scripts/store-soak.sh 120; }

step_soak() {
    local engine
    RUSD_BIN=$(scripts/dist.sh)/rusd
    for engine in redb sled store; do
        scripts/soak.sh --short -engine $engine
    done
}

# Without the optional features. The tests' dependencies would turn them on again.
step_analysis() { cargo clippy --locked --no-default-features -- -D warnings; }

step_install() { scripts/check-install.sh; }

step_packaging() {
    scripts/release.sh trial
    ARTIFACTS=target/artifacts-trial scripts/check-packaging.sh
}

step_arm64() {
    scripts/release.sh tools
    scripts/platforms.sh arm64
}

step_helm() {
    share_go_builds
    scripts/go-tools.sh
    step_release
    test_helm -short=false
}

step_musl() {
    command -v musl-gcc >/dev/null || apt_install musl-tools
    scripts/platforms.sh musl
}

step_kubernetes_build() { scripts/k8s.sh build; }

step_kubernetes() {
    RUSD_BIN=$(scripts/dist.sh)/rusd
    scripts/k8s.sh short
}

print_record() {
    local commit name seconds lacking=()
    commit="$(clean_commit)"
    [[ -n $commit ]] || { echo "$PWD has changes, or is not a git clone: results count only for a commit" >&2 && exit 1; }
    for name; do
        passed_on_this_commit "$name" || lacking+=("$name")
    done
    ((${#lacking[@]} == 0)) || { echo "these steps have not passed on $commit: ${lacking[*]}" >&2 && exit 1; }
    printf 'scripts/ci-full.sh on commit %s\n\n%-8s %7s  %s\n' "$commit" result seconds step
    for name; do
        read -r _ seconds _ <"$logs/$name.result"
        printf '%-8s %7d  %s\n' ok "$seconds" "$name"
    done
}

steps=(
    tools! go-tools! build! release! dist request-cost test faults explore upgrade simulation go store-soak soak packaging
    sweep-{store,redb,sled}-{1,2} arm64 install helm analysis musl kubernetes-build! kubernetes
)
if [[ $* == record ]]; then print_record "${steps[@]%!}"; else run_steps "${steps[*]}" "$@"; fi
