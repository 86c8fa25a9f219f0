# shellcheck shell=bash
# The files that the programs and the steps of scripts/ci-full.sh depend on, as git pathspecs.

readonly program_sources=(
    Cargo.toml Cargo.lock rust-toolchain.toml .cargo actors crates ctl proto proxy server src
    packaging/static-nss.c scripts/dist.sh 'tests/go/bench/train*' ':!*.md' ':!*/tests/*'
)

has_changes() { [[ -n $(git status --porcelain --untracked-files=all -- "$@") ]]; }

# The last commit that changed the programs' sources, with "-dirty" if the working tree differs from it.
programs_commit() {
    local commit
    commit=$(git log -1 --format=%H -- "${program_sources[@]}")
    if has_changes "${program_sources[@]}"; then echo "${commit:0:8}-dirty"; else echo "${commit:0:8}"; fi
}

# Fails unless the programs in a directory carry that commit. Needs scripts/internal/targets.sh.
check_commit() { # processor, directory
    local built
    built=$("$(runnable "$1" "$2")/rusd" --version | sed -n 's/^Git SHA: //p')
    [[ $built == "$(programs_commit)" ]] ||
        { echo "$2 is of commit '$built', not of $(programs_commit): build it again" >&2 && false; }
}

programs_time() { git log -1 --format=%ct -- "${program_sources[@]}"; }

short_hash() { sha256sum | cut -c1-16; }

programs_digest() { cat "$1"/{rusd,rusdutl,rusdctl} | short_hash; } # directory

# Usage: sources_of STEP COMMAND
#
# Calls the command with each group of the step's sources. An exclusion applies only within its group.
sources_of() {
    local go=(tests/go/{go.mod,go.sum,harness,intercept,namespace,tools} scripts/{go-tools,internal/older-etcd}.sh)
    local rust=(tests/{history,kit,support})
    local upgrade=(tests/cluster/{backup,upgrade}.rs tests/go/{membership,operations} docs/{replacing,runbooks}.md packaging/debian scripts/last-release.sh)
    case $1 in
        # These slow steps run again only when a dependency, a protocol, a format or their own test changes.
        install)
            $2 Cargo.lock rust-toolchain.toml '*Cargo.toml' {crates/console,proto}/build.rs crates/store/src \
                server/disk/src server/net/src/listen tests/go/smoke scripts/internal/check-install.sh
            ;;
        kubernetes)
            $2 Cargo.lock proto server/api/src actors/{mvcc,watch}/src tests/kubernetes packaging/{kubernetes,rootfs.sh} scripts/k8s.sh
            ;;
        *)
            $2 "${program_sources[@]}"
            $2 scripts/{ci-full,internal/{ci-steps,targets}}.sh
            ;;&
        dist) $2 "${go[@]}" tests/go/bench tests/request-budget.tsv scripts/request-cost.sh ;;
        arm64) $2 "${go[@]}" "${rust[@]}" tests/{compatibility,go/smoke} scripts/platforms.sh ;;
        packaging)
            $2 "${go[@]}" tests/go/{helm,smoke} config Dockerfile packaging ':!*.md' \
                scripts/{check-packaging.sh,deb.sh,internal/dependencies.py,helm.sh,release.sh}
            ;;
        # The two pages have doc tests. The gate runs the checks of other pages.
        test)
            $2 tests '*/tests/*' config fuzz crates/{store/DESIGN,store-sharded/README}.md \
                ':!tests/'{console,go,kubernetes,'*.tsv'}
            ;;
        upgrade) $2 "${go[@]}" "${rust[@]}" "${upgrade[@]}" tests/cluster ;;
        go | floods)
            $2 "${go[@]}" "${rust[@]}" tests/{compatibility/releases,configurations,go} config packaging/{debian,helm/files} \
                docs/{migrate,production,replacing,runbooks,tls}.md scripts/{azurite,clients,seaweedfs}.sh ':!tests/go/'{apiserver,helm,sweep}
            ;;
        helm) $2 "${go[@]}" tests/go/helm config packaging docs/{helm,replacing}.md scripts/{helm,last-release}.sh ;;
        apiserver) $2 "${go[@]}" tests/go/apiserver docs/rollback.md scripts/helm.sh ;;
        sweep) $2 "${go[@]}" tests/go/sweep ;;
        explore) $2 "${go[@]}" "${rust[@]}" tests/go/explorer scripts/faults.sh ;;
        simulation) $2 "${rust[@]}" tests/{model,simulation} scripts/simulate.sh ;;
        soak) $2 "${go[@]}" tests/go/bench scripts/soak.sh ;;
    esac
}
