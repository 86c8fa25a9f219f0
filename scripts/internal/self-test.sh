#!/usr/bin/env bash
# Tests the three levels of checking, the checks of scripts/release.sh and the Dockerfile's choice of a build, in a scratch
# repository. It compiles nothing: each step of the proof only notes its name and runs $STEP, and cargo and Go are mocks.
set -euo pipefail
cd "$(dirname "$0")/../.."
source scripts/internal/programs.sh
unset "${!GIT_@}" "${!PROGRAMS_@}" PROFILE CARGO_TARGET_DIR RUSTC_WRAPPER
trap 'echo "error: line $LINENO failed: $BASH_COMMAND" >&2' ERR

scratch=$(mktemp -d)
trap 'rm -rf "$scratch"' EXIT
in_workflow=$(sed -n 's/^          - //p' .github/workflows/full.yml | xargs -n1 | sort)
cp -R --parents .ci .cargo scripts Cargo.toml CHANGELOG.md Dockerfile .gitignore packaging/helm/Chart.yaml "$scratch"
cd "$scratch"
sed -i 's/^proof_only_steps=.*/proof_only_steps=()/' .ci/run
steps=$({ scripts/ci-full.sh --help 2>&1 || true; } | sed -n 's/^steps: //p')
echo "the workflow has each step once"
diff <(xargs -n1 <<<"$steps" | sort) - <<<"$in_workflow"
steps=${steps% moved}

mkdir -p src tests a b c target/mocks target/programs/dist/{amd64,arm64}
touch {a,b,c}/lib.rs
tee target/programs/dist/{amd64,arm64}/{rusd,rusdutl,rusdctl} <<<tested >/dev/null
echo 'echo target/programs/dist/amd64' >scripts/dist.sh
sed -i 's/^install_tools$/fail "all checks passed"/' scripts/release.sh
sed -i 's/^host_arch=.(uname -m)/host_arch=amd64/' scripts/internal/programs.sh
sed -i '/^chosen=/r /dev/stdin' scripts/ci-full.sh <<'STEPS'
for name in prepare build_shipped build_arm64 build_musl; do eval "step_$name() { :; }"; done
note() { echo "$step" >>target/ran && find_shipped amd64 && eval "${STEP:-}"; }
for name in "${steps[@]}"; do eval "step_${name//-/_}() { note; }"; done
STEPS

commit() { git add . && git -c user.name=test -c user.email=test@example.com -c commit.gpgsign=false commit -qm test; }
change() { echo changed >>"$1" && commit; }
runs() { # the steps that the proof must choose, its arguments
    : >target/ran
    scripts/ci-full.sh "${@:2}" &>target/output || { cat target/output && false; }
    diff <(xargs -rn1 <<<"$1" | sort) <(sort target/ran)
}
ends_with() { # exit status, pattern, command
    local output status=0
    echo "${*:3}: $2"
    output=$("${@:3}" 2>&1) || status=$?
    if ((status != $1)) || ! grep -qE -- "$2" <<<"$output"; then
        echo "error: it ended with status $status, and printed: $output" >&2 && exit 1
    fi
}
fails_with() { ends_with 1 "$@"; }
git init -q . && commit

echo "=== the record"
fails_with '^dist: it has not run' scripts/release.sh
fails_with 'all checks passed' scripts/release.sh trial
runs "$steps"
grep -qP "^helm\tok\t$version\t$(git rev-parse --short=8 HEAD)\t$(programs_digest target/programs/dist/amd64)\t" tests/release-record.tsv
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
fails_with 'has uncommitted changes' scripts/ci-full.sh helm
commit

STEP=false fails_with FAILED scripts/ci-full.sh helm
scripts/ci-full.sh try helm >/dev/null
fails_with '^helm: FAILED' scripts/release.sh
sed -i s/FAILED/ok/ tests/release-record.tsv
fails_with '^helm: its row was edited' scripts/release.sh
STEP='skip reason' fails_with '^helm: SKIPPED' scripts/ci-full.sh
runs helm
STEP='cp tests/release-record.tsv target/interrupted' runs helm helm
cp target/interrupted tests/release-record.tsv
fails_with '^helm: unfinished' scripts/release.sh
STEP='echo changed >>README.md' fails_with 'FAILED .* sweep' scripts/ci-full.sh helm sweep
commit

echo "=== a fix voids no row, and a new version voids all"
touch src/main.rs
[[ $(programs_commit) == "$built_from-dirty" ]]
commit
runs ""
ends_with 0 '^note: sweep tested commit' scripts/ci-full.sh record
sed -i 's/^proof_only_steps=.*/proof_only_steps=(demo helm)/' .ci/run && commit
runs demo
runs demo moved
sed -i "0,/^version = .*/s//version = \"$version-next\"/" Cargo.toml && commit
fails_with "^dist: it has run only for version $version" scripts/ci-full.sh record
runs "$steps demo"

# The workspace has the crates a, b and c, and b depends on a. Each test passes unless $FAILING names its crate.
cat >target/mocks/cargo <<'CARGO'
#!/usr/bin/env python3
import json, os, subprocess, sys
from pathlib import Path

def target(name):
    return {"name": name, "kind": ["lib"], "src_path": f"{Path.cwd()}/{name}/lib.rs", "test": True, "doctest": False}

if sys.argv[1] == "metadata":
    packages = [{"name": "root", "manifest_path": f"{Path.cwd()}/Cargo.toml", "targets": [], "dependencies": []}]
    for name in "abc":
        uses = [{"name": "a", "kind": None, "path": "a"}] * (name == "b")
        packages.append({"name": name, "manifest_path": f"{Path.cwd()}/{name}/Cargo.toml", "targets": [target(name)], "dependencies": uses})
    print(json.dumps({"packages": packages}))
elif sys.argv[1] == "test":
    print(os.environ["LISTED"])
elif sys.argv[1] != "fmt" and "BROKEN" not in os.environ:
    for name in "abc":
        for test in (False, True):
            if subprocess.call([os.environ["RUSTC_WRAPPER"], "true", f"{name}/lib.rs", *["--test"] * test]) == 0:
                print(name, test, file=open("target/compiled", "a"))
                program = "false" if os.environ.get("FAILING") == name else "true"
                print(json.dumps({"reason": "compiler-artifact", "target": target(name), "profile": {"test": test}, "fresh": True, "executable": program}))
    sys.exit(101)
CARGO
cat >target/mocks/go <<'GO'
#!/bin/sh
printf 'ok  \tsuite\t0.1s\n'
for argument; do echo "--- $VERDICT: $argument"; done
GO
chmod +x target/mocks/*
PATH=$PWD/target/mocks:$PATH

echo "=== the quick check"
commit
ends_with 2 'Nothing was checked' scripts/check.py
echo changed >>README.md
ends_with 2 '^not checked: the links of README.md' scripts/check.py
touch b/new.rs
ends_with 0 '^ok .* tests of b' scripts/check.py
[[ $(sort -u target/compiled | xargs) == "a False b False b True" ]]
FAILING=b fails_with '^FAILED .* tests of b' scripts/check.py
BROKEN=1 fails_with 'cargo did not compile b/lib.rs' scripts/check.py
git branch -q upstream && git branch -q --set-upstream-to upstream && commit
ends_with 0 '^ok .* tests of b' scripts/check.py
ends_with 2 'Nothing was checked' scripts/check.py --since HEAD
ends_with 0 '^not checked: the crates that depend on these: b$' scripts/check.py a
ends_with 2 'there is no crate d' scripts/check.py d

echo "=== an upgrade test that is missing or skipped fails the gate"
export RUSD_TEST_LAST_RELEASE=old LISTED VERDICT=PASS
LISTED="$(grep ^rust_upgrade_tests= .ci/run): test"
ends_with 0 '^all passed' .ci/run upgrade
LISTED='' fails_with 'tests/cluster has no test' .ci/run upgrade
VERDICT=SKIP fails_with 'no test of .* has run' .ci/run upgrade

echo "=== the image is trained, unless that is impossible or unwanted"
tee target/mocks/{cargo,apt-get} >/dev/null <<'MOCK'
#!/bin/sh
echo "${0##*/} $*"
MOCK
chmod +x target/mocks/apt-get
# Prints, on one line, what the build's instruction says and runs, and where the image's programs come from.
build_image() { # build arguments
    local instruction
    instruction=$(sed -n '/^RUN set -e/,/[^\\]$/{s/^RUN //;s/\\$//;p}' Dockerfile | tr -d '\n')
    rm -f programs
    env "$(sed -n '/^ARG PGO=/s/^ARG //p' Dockerfile)" BUILDARCH=amd64 TARGETARCH=amd64 "$@" sh -c "$instruction && readlink programs" | paste -sd' '
}
ends_with 0 '^apt-get .* valgrind target/programs/dist/amd64$' build_image
ends_with 0 '^apt-get .* target/programs/dist/amd64$' build_image BUILDARCH= TARGETARCH=
ends_with 0 'skipped, because PGO is 0.* --locked target/dist$' build_image PGO=0
ends_with 0 'skipped, because arm64 is emulated.* --locked target/dist$' build_image TARGETARCH=arm64
ends_with 2 "^PGO is 'no': use 0 or 1" build_image PGO=no
echo 'exit 7' >scripts/dist.sh
ends_with 7 '^apt-get .* valgrind$' build_image
mkdir vendor
ends_with 0 '^The training is skipped, because vendor/ exists.* --offline --config vendor/config.toml target/dist$' build_image
