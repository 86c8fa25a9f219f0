# shellcheck shell=bash
# The steps that .ci/run and scripts/ci-full.sh share, and their runner. Source it in the repository's root.
#
# The step NAME is the function step_NAME, with underscores for hyphens. It runs in a subshell that exits at the first
# error. Its output is also kept in $logs/NAME.log. The script may set $logs before it sources this file.

export CARGO_TARGET_DIR="$PWD/target"
# The settings of the profile dev. They also apply to the build of the last release.
export CARGO_INCREMENTAL=0 CARGO_PROFILE_DEV_DEBUG=0 CARGO_PROFILE_DEV_CODEGEN_UNITS=1
export CARGO_TERM_COLOR=never
unset RUSD_BIN ETCD_BIN ETCDCTL_BIN

logs=${logs:-$PWD/target/ci}
# The exit status of a step that could not run.
readonly skipped=77
declare -A background_pids

need() { # program, Debian package
    command -v "$1" >/dev/null || missing+=("$2")
}

step_tools() {
    local missing=() component
    need cc build-essential
    need ip iproute2
    need curl curl
    need openssl openssl
    need npm npm
    need dpkg-shlibdeps dpkg-dev
    need systemd-analyze systemd
    need groff groff-base
    need adduser adduser
    need ps procps
    need valgrind valgrind
    python3 -c 'import ensurepip' 2>/dev/null || missing+=(python3-venv)
    apt_install "${missing[@]}"
    for component in rustfmt clippy; do
        cargo "${component/rustfmt/fmt}" --version >/dev/null 2>&1 || rustup component add "$component"
    done
    cargo --version
    go version || { echo "install Go 1.27 or newer: it builds etcd and its clients" >&2 && false; }
}

apt_install() {
    (($#)) || return 0
    apt-get update -qq
    DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends "$@"
}

# With the settings of scripts/go-tools.sh, the Go suites reuse the packages that were compiled for etcd.
share_go_builds() {
    [[ ${GOFLAGS:-} == *-dwarf=false ]] || GOFLAGS="${GOFLAGS:-} -trimpath -gcflags=all=-dwarf=false"
    export CGO_ENABLED=0 GOFLAGS
}

# What the Go suites need besides rusd. The argument is `usual`, or `all` for every patch release of etcd.
install_go_tools() {
    # The compiler is faster when it collects less garbage.
    export GOGC=400
    share_go_builds
    scripts/go-tools.sh
    scripts/internal/older-etcd.sh "$@"
    scripts/clients.sh
    scripts/seaweedfs.sh
    scripts/azurite.sh
}

go_test() { go -C tests/go test -vet=off -count=1 -timeout 60m "$@"; }

# These tests flood a server or assert on real time, as the suites bench and memory do. They need the whole machine.
alone_tests='^Test(Bursts_|ManyConnections_|TerminateUnderLoad_|Life_|KeepAlivePolicy_|ServerPings_|WhatIsLogged_'
alone_tests+='|HalfOpenHandshakes_|ASlowWatcherCosts|HistoryOfOnePrefix|ProxiesDiscoverEndpoints_)'

# Usage: test_go_suites PACKAGES_TO_OMIT TESTS_TO_OMIT [FLAG...], with two regular expressions
#
# The suites often wait for elections and timeouts, so two packages run at a time. The longest begin first.
test_go_suites() {
    local listed others
    listed="$(go -C tests/go list ./...)" || return
    mapfile -t others < <(grep -vE "/(differential|backup|disk|mixed|bench|memory|$1)\$" <<<"$listed")
    go_test ./mixed ./differential ./backup ./disk "${others[@]}" -p 2 -skip "$alone_tests${2:+|$2}" "${@:3}"
}

# Usage: test_go_alone [FLAG...]. Nothing else may run beside it.
test_go_alone() {
    local status=0 suites
    mapfile -t suites < <(cd tests/go && grep -rlE "^func ${alone_tests#^}" . | xargs dirname | sort -u)
    go_test ./bench ./memory -p 1 "$@" || status=1
    go_test "${suites[@]}" -p 1 -run "$alone_tests" "$@" || status=1
    return $status
}

# Usage: test_upgrade_from_last_release BINARY
test_upgrade_from_last_release() {
    export RUSD_TEST_LAST_RELEASE=$1
    cargo test --workspace --locked --test cluster -- --include-ignored a_rolling_upgrade_under_load a_lease_needs_a_quorum
    cargo test --workspace --locked --test cluster -- --include-ignored a_rolling_upgrade_continues_the_timeline
    cargo test --workspace --locked --test cluster -- --include-ignored a_name_is_open_only_while a_removed_voter_stays
    go -C tests/go test ./operations -vet=off -count=1 -run TestRunbooks/members
    go -C tests/go test ./differential -short -vet=off -count=1 -run TestASignOutEndsOneToken/the_last_release
    go -C tests/go test ./membership ./disk ./ctl -short -vet=off -count=1 -run BesideTheLastRelease
}

# Usage: test_helm [FLAG OF GO TEST...]
test_helm() {
    local status=0
    scripts/helm.sh test "$@" || status=$?
    ((status != 3)) || skip "Helm and Kubernetes are missing: install micromamba, or set RUSD_TEST_HELM_TOOLS"
    return $status
}

# Ends a step that cannot run here. It does not fail the run, and the summary repeats the reason.
skip() {
    echo "$1"
    exit $skipped
}

# NAME.result gets the exit status and the seconds.
run_step() {
    local began=$SECONDS status
    rm -f "$logs/$1.result"
    set +e
    (
        set -e
        "step_${1//-/_}"
    ) 2>&1 | tee "$logs/$1.log"
    status=${PIPESTATUS[0]}
    set -e
    echo "$status $((SECONDS - began))" >"$logs/$1.result"
}

ended_with() { # step, exit status
    [[ -f $logs/$1.result && $(<"$logs/$1.result") == "$2 "* ]]
}

passed() { ended_with "$1" 0; }

verdict_of() { # exit status
    case $1 in
        0) echo ok ;;
        "$skipped") echo SKIPPED ;;
        *) echo FAILED ;;
    esac
}

# Starts a step that gets only the CPU time that the other steps leave.
start_in_background() {
    # Job control gives the step a process group, which the exit trap can end.
    set -m
    (
        renice -n 19 -p $BASHPID
        run_step "$1"
    ) >/dev/null </dev/null &
    set +m
    background_pids[$1]=$!
}

finish_background() {
    local pid=${background_pids[$1]}
    unset "background_pids[$1]"
    wait "$pid" || true
    cat "$logs/$1.log"
}

stop_background() {
    local pid
    for pid in "${background_pids[@]}"; do
        kill -- "-$pid" 2>/dev/null || true
    done
}

# Prints the result, the seconds and the name of each Rust test binary and each Go package in a log.
suite_times() {
    awk '
        function flush() {
            if (suite != "") printf "%-8s %7.1f      %s\n", verdict, seconds, suite
            suite = ""
        }
        $1 == "Running" && $NF ~ /^\(.*\)$/ {
            flush()
            # Cargo names the source within its crate. The dependency file names it within the workspace.
            dependencies = substr($NF, 2, length($NF) - 2) ".d"
            suite = (getline line <dependencies) > 0 && split(line, words, " ") > 1 ? words[2] : $(NF - 1)
            close(dependencies)
            verdict = "FAILED"; seconds = 0
        }
        # An example that runs as a test prints no result, so it gets no row.
        $1 == "Running" && $(NF - 1) ~ /^examples\// { suite = "" }
        $1 == "Doc-tests" { flush(); suite = "doc tests of " $2; verdict = "FAILED"; seconds = 0 }
        /^test result: / { verdict = $3 == "ok." ? "ok" : "FAILED"; seconds = $NF + 0 }
        /^(ok  |FAIL)\t/ { flush(); suite = $2; verdict = $1 == "ok" ? "ok" : "FAILED"; seconds = $3 + 0; flush() }
        END { flush() }
    ' "$1" | sort -k2,2nr
}

print_times() {
    local name status seconds
    printf '\n%-8s %7s  %s\n' result seconds "step, and its suites"
    for name; do
        if [[ -f $logs/$name.result ]]; then
            read -r status seconds <"$logs/$name.result"
            printf '%-8s %7d  %s\n' "$(verdict_of "$status")" "$seconds" "$name"
            suite_times "$logs/$name.log"
        else
            printf '%-8s %7s  %s\n' "not run" - "$name"
        fi
    done
    printf '%-8s %7d  in this run (%d:%02d); background steps overlap the others\n' "" $SECONDS $((SECONDS / 60)) $((SECONDS % 60))
}

# Repeats the failures of a step at the end of the output, which may be all that a CI system keeps.
print_failures() {
    printf '\n=== failures in %s; the whole output is in %s\n' "$1" "$logs/$1.log"
    awk '
        /^ *--- FAIL|^---- .* stdout ----$|^error|failing tests:$/ { left = 20 }
        /^ *(=== |[{]"level")/ || /^$/ { next }
        left > 0 { left--; if (shown++ < 45) print substr($0, 1, 300) }
    ' "$logs/$1.log"
}

# Prints the failures and the skipped steps, and exits with status 1 if a step has failed or was not reached.
conclude() {
    local name failed=0 omitted=()
    for name; do
        if ended_with "$name" $skipped; then
            omitted+=("$name")
            printf '\n=== %s was SKIPPED: %s\n' "$name" "$(tail -1 "$logs/$name.log")"
        elif ! passed "$name"; then
            failed=1
            [[ ! -f $logs/$name.log ]] || print_failures "$name"
        fi
    done
    ((failed == 0)) || exit 1
    if ((${#omitted[@]})); then echo "no step failed, but these did not run: ${omitted[*]}"; else echo "all passed"; fi
}

check_step_names() { # all steps, the names to check
    local name
    for name in "${@:2}"; do
        if [[ " $1 " != *" $name "* ]]; then
            printf 'usage: %s [STEP...]\nsteps: %s\n' "$0" "$1" >&2
            exit 2
        fi
    done
}

# Usage: run_steps "PLAN" [STEP...]
#
# Runs the named steps in the order given, or else the whole plan. In a plan, "NAME&" starts a step in the background,
# the next "NAME" waits for it, and "NAME!" is a step that the later ones need. Any other failure lets the run continue.
#
# $runner may name a function that wraps run_step.
run_steps() {
    local plan all=() names=() entry name
    read -rd '' -a plan <<<"$1" || true
    shift
    for entry in "${plan[@]}"; do
        [[ $entry == *"&" ]] || all+=("${entry%!}")
    done
    check_step_names "${all[*]}" "$@"
    names=("${all[@]}")
    if (($#)); then
        plan=("$@") names=("$@")
    fi

    mkdir -p "$logs"
    for name in "${names[@]}"; do
        rm -f "$logs/$name".{log,result}
    done
    trap stop_background EXIT
    for entry in "${plan[@]}"; do
        name=${entry%[&!]}
        if [[ $entry == *"&" ]]; then
            start_in_background "$name"
            continue
        fi
        printf '\n=== %s (at %d:%02d)\n' "$name" $((SECONDS / 60)) $((SECONDS % 60))
        if [[ -n ${background_pids[$name]:-} ]]; then finish_background "$name"; else "${runner:-run_step}" "$name"; fi
        [[ $entry != *! ]] || passed "$name" || break
    done

    print_times "${names[@]}"
    conclude "${names[@]}"
}
