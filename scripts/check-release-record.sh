#!/usr/bin/env bash
# scripts/release.sh needs a full record of scripts/ci-full.sh. This runs both in a repository that has only the scripts,
# so a release that passes the check stops at its next one, the changelog.
set -euo pipefail
cd "$(dirname "$0")/.."
unset "${!GIT_@}" PROFILE
steps=$({ scripts/ci-full.sh --help 2>&1 || true; } | sed -n 's/^steps: //p' | xargs -n1 | sort)
echo "the workflow has each step once"
diff <(echo "$steps") <(sed -n 's/^          - //p' .github/workflows/full.yml | xargs -n1 | sort)

scratch=$(mktemp -d)
trap 'rm -rf "$scratch"' EXIT
cp -r scripts Cargo.toml .gitignore "$scratch"
cd "$scratch"
touch CHANGELOG.md
commit() { git -c user.name=test -c user.email=test@example.com -c commit.gpgsign=false commit -q --allow-empty -m test; }
git init -q . && git add . && commit

record() { echo "$2 1 $(git rev-parse HEAD)" >"target/ci-full/$1.result"; } # step, exit status
stops_with() { # pattern, arguments of release.sh
    local output
    echo "release.sh ${2:-}: $1"
    if output=$(scripts/release.sh "${@:2}" 2>&1) || ! grep -qE "$1" <<<"$output"; then
        echo "error: it printed: $output" >&2 && exit 1
    fi
}
next_check='CHANGELOG.md has no section|run it on x86-64'

stops_with 'not passed on .*: tools .* kubernetes$'
stops_with "$next_check" trial
mkdir -p target/ci-full
for step in $steps; do record "$step" 0; done
stops_with "$next_check"
diff <(echo "$steps") <(scripts/ci-full.sh record | awk '$1 == "ok" { print $3 }' | sort)
PROFILE=dev stops_with "PROFILE is 'dev'"
for status in 1 77; do
    record helm $status
    stops_with 'not passed on .*: helm$'
done
record helm 0
echo changed >CHANGELOG.md
stops_with 'has changes'
git add . && commit
stops_with 'not passed on .*: tools .* kubernetes$'
