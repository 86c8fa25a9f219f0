# shellcheck shell=bash
# Runs the steps of .ci/run and scripts/ci-full.sh, and prints their summary.
#
# The step NAME is the function step_NAME, with underscores for hyphens. It runs in a subshell that exits at the first
# error. Its output is also kept in $logs/NAME.log.

logs=$PWD/target/ci
# The exit status of a step that could not run.
readonly skipped=77
declare -A background_pids

# Ends a step that cannot run here. It does not fail the run, and the summary repeats the reason.
skip() {
    echo "$1"
    exit $skipped
}

# NAME.result gets the exit status, the seconds of wall time and the seconds of CPU time. The CPU time covers the
# processes that were waited for. The outer subshell keeps that of background steps out of it.
run_step() (
    set +e
    rm -f "$logs/$1.result"
    TIMEFORMAT='%0R %0U %0S'
    { time {
        (
            set -e
            "step_${1//-/_}"
        ) 2>&1 | tee "$logs/$1.log"
        status=${PIPESTATUS[0]}
    }; } 2>"$logs/$1.time"
    read -r wall user system < <(tail -1 "$logs/$1.time")
    rm "$logs/$1.time"
    echo "$status $wall $((user + system))" >"$logs/$1.result"
)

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
        "${runner:-run_step}" "$1"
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
            if (suite != "") printf "%-8s %7.1f %7s    %s\n", verdict, seconds, "", suite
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

print_row() { printf '%-8s %7s %7s  %s\n' "$@"; }

print_times() {
    local name status wall cpu total=0
    echo
    print_row result "wall s" "CPU s" "step, and its suites"
    for name; do
        if [[ -f $logs/$name.result ]]; then
            read -r status wall cpu <"$logs/$name.result"
            total=$((total + cpu))
            print_row "$(verdict_of "$status")" "$wall" "$cpu" "$name"
            suite_times "$logs/$name.log"
        else
            print_row "not run" - - "$name"
        fi
    done
    print_row "" $SECONDS $total "in this run; background steps overlap the others"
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

# Prints the names of a plan's steps.
steps_of() { xargs -n1 <<<"$1" | sed -e '/&$/d' -e 's/!$//' | xargs; }

# Prints a plan without these steps.
plan_without() { # plan, steps
    local entry
    for entry in $1; do
        [[ " ${*:2} " == *" ${entry%[&!]} "* ]] || echo "$entry"
    done
}

# Usage: run_steps "PLAN" [STEP...]
#
# Runs the named steps in the order given, or else the whole plan. In a plan, "NAME&" starts a step in the background,
# the next "NAME" waits for it, and "NAME!" is a step that the later ones need. Any other failure lets the run continue.
#
# $runner may name a function that wraps run_step.
run_steps() {
    local plan names entry name
    read -rd '' -a plan <<<"$1" || true
    read -ra names <<<"$(steps_of "$1")"
    shift
    check_step_names "${names[*]}" "$@"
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
