#!/usr/bin/env bash
# Tests the record of scripts/ci-full.sh, and its checks in scripts/release.sh. They run in a scratch repository, in
# which each step only notes its name and runs $STEP.
set -euo pipefail
cd "$(dirname "$0")/../.."
source scripts/internal/sources.sh
unset "${!GIT_@}" "${!PROGRAMS_@}" PROFILE
trap 'echo "error: line $LINENO failed: $BASH_COMMAND" >&2' ERR

steps=$({ scripts/ci-full.sh --help 2>&1 || true; } | sed -n 's/^steps: //p')
echo "the workflow has each step once"
diff <(xargs -n1 <<<"$steps" | sort) <(sed -n 's/^          - //p' .github/workflows/full.yml | xargs -n1 | sort)

echo "each named source exists, and the sources include each crate and each page that a suite executes"
list() { printf '%s\n' "$@"; }
named=$(for step in $steps; do sources_of "$step" list; done | sed 's/^:!//' | sort -u)
while IFS= read -r source; do
    [[ -n $(find . -name target -prune -o -path "./$source" -print -quit) ]] ||
        { echo "error: $source matches nothing: correct scripts/internal/sources.sh" >&2 && exit 1; }
done <<<"$named"
for source in $(sed -n '/^members/,/^]/s/^ *"\([a-z][^/"]*\).*/\1/p' Cargo.toml) \
    $(grep -rhoP --include='*.go' '(Chapters\(|runbooks = )"\K[\w-]+\.md' tests/go | sed 's,^,docs/,'); do
    grep -qxF "$source" <<<"$named" || { echo "error: add $source to scripts/internal/sources.sh" >&2 && exit 1; }
done

scratch=$(mktemp -d)
trap 'rm -rf "$scratch"' EXIT
cp -R --parents scripts Cargo.{toml,lock} CHANGELOG.md .gitignore packaging/helm/Chart.yaml "$scratch"
cd "$scratch"
mkdir -p docs src tests target/programs/dist/{amd64,arm64}
tee target/programs/dist/{amd64,arm64}/{rusd,rusdutl,rusdctl} <<<tested >/dev/null
echo 'echo target/programs/dist/amd64' >scripts/dist.sh
sed -i 's/^install_tools$/fail "all checks passed"/' scripts/release.sh
sed -i 's/^host_arch=.(uname -m)/host_arch=amd64/' scripts/internal/targets.sh
sed -i '/^chosen=/r /dev/stdin' scripts/ci-full.sh <<'STEPS'
step_prepare() { :; }
note() { echo "$step" >>target/ran && build_shipped amd64 && eval "${STEP:-}"; }
for name in "${steps[@]}"; do eval "step_${name//-/_}() { note; }"; done
STEPS

commit() { git add . && git -c user.name=test -c user.email=test@example.com -c commit.gpgsign=false commit -qm test; }
change() { echo changed >>"$1" && commit; }
runs() { # the steps that a whole run must choose
    : >target/ran
    scripts/ci-full.sh >/dev/null
    diff <(echo "$1") <(xargs <target/ran)
}
fails_with() { # pattern, command
    local output
    echo "${*:2}: $1"
    if output=$("${@:2}" 2>&1) || ! grep -qE "$1" <<<"$output"; then
        echo "error: it printed: $output" >&2 && exit 1
    fi
}
git init -q . && commit

fails_with '^dist: it has not run' scripts/release.sh
fails_with 'all checks passed' scripts/release.sh trial
runs "$steps"
built_from=$(programs_commit)
change README.md
runs ""
[[ $(programs_commit) == "$built_from" ]]
git clone -q . target/clone && target/clone/scripts/ci-full.sh record | cmp - tests/release-record.tsv
fails_with 'all checks passed' scripts/release.sh
PROFILE=dev fails_with "PROFILE is 'dev'" scripts/release.sh
echo other >target/programs/dist/arm64/rusdctl
fails_with 'arm64 does not have the programs that were tested' scripts/release.sh
echo changed >>README.md
fails_with 'has changes' scripts/release.sh

change docs/helm.md
fails_with '^helm: its sources have changed' scripts/release.sh
runs helm
STEP=false fails_with FAILED scripts/ci-full.sh helm
scripts/ci-full.sh try helm >/dev/null
fails_with '^helm: FAILED' scripts/release.sh
sed -i s/FAILED/ok/ tests/release-record.tsv
fails_with '^helm: its row was edited' scripts/release.sh
STEP='skip reason' fails_with '^helm: SKIPPED' scripts/ci-full.sh
runs helm
STEP='kill $$' fails_with '=== helm' scripts/ci-full.sh helm
fails_with '^helm: unfinished' scripts/release.sh

STEP='touch src/main.rs' fails_with 'the sources of helm have changed' scripts/ci-full.sh helm
fails_with '^dist: its sources are not committed' scripts/release.sh
[[ $(programs_commit) == "$built_from-dirty" ]]
commit
runs "${steps% install*}"
change Cargo.lock
runs "$steps"
