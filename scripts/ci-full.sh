#!/usr/bin/env bash
# The long forms of the tests, the release build with LTO, other platforms and Kubernetes. Run it after .ci/run, which
# has the other linters, before a release.
#
#   scripts/ci-full.sh            all steps
#   scripts/ci-full.sh STEP...    only these, in this order; --help lists them
set -euo pipefail
cd "$(dirname "$0")/.."
source scripts/ci-steps.sh

export RUSD_BIN=$PWD/target/release/rusd

step_release() {
    cargo build --release --locked
    ls -l target/release/rusd
}

# Also builds target/debug/rusd-history, which the Go suites need.
step_test() { RUSD_TEST_LONG=1 cargo test --workspace --locked --no-fail-fast; }

step_request_cost() { scripts/request-cost.sh release; }

step_faults() { scripts/faults.sh 300; }

step_upgrade() {
    local old
    old="$(scripts/last-release.sh)"
    RUSD_TEST_LAST_RELEASE=$old cargo test --workspace --locked --test cluster -- upgrade read_lease
    RUSD_TEST_LAST_RELEASE=$old go -C tests/go test ./neighbours ./ctl -count=1 -run 'LastRelease|PoliciesExclude'
    RUSD_TEST_LAST_RELEASE=$old go -C tests/go test ./operations -count=1 -run TestRunbooks/members
}

step_simulation() { scripts/simulate.sh; }

step_go() {
    scripts/older-etcd.sh all
    go -C tests/go test ./... -p 1 -count=1 -timeout 30m
}

step_soak() {
    scripts/store-soak.sh 120
    scripts/soak.sh --short
    scripts/soak.sh --short -engine redb
}

step_analysis() {
    # Without the feature otlp. Naming a test keeps the dependencies' features.
    cargo clippy --workspace --test docs --locked --no-default-features -- -D warnings
    # Naming an example does the same here.
    RUSTDOCFLAGS="-D warnings" cargo doc --workspace --lib --bin rusdutl --example basic --no-deps --locked
}

step_packaging() { scripts/check-packaging.sh; }

step_macos() { scripts/platforms.sh macos; }

step_musl() {
    command -v musl-gcc >/dev/null || apt_install musl-tools
    scripts/platforms.sh musl
}

step_kubernetes_build() { scripts/k8s.sh build; }

step_kubernetes() { scripts/k8s.sh short; }

run_steps "
    tools! kubernetes-build& go-tools! release! request-cost test faults upgrade simulation go soak packaging analysis
    macos musl kubernetes-build! kubernetes
" "$@"
