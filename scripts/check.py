#!/usr/bin/env python3
"""The quick check: the format, Clippy's lints and the tests of what has changed. It needs no root.

    scripts/check.py                  uncommitted changes, and the commits that the upstream branch lacks
    scripts/check.py --since COMMIT   the changes since that commit
    scripts/check.py CRATE...         these crates, whether they have changed or not

It ends with a list of what it did not check. The exit status is 1 if a check fails, and 2 if nothing was checked.
"""

import argparse
import json
import os
import shutil
import subprocess
import sys
import time
import tomllib
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path, PurePosixPath

ROOT = Path(__file__).resolve().parent.parent
# These tests of the root crate start servers, and take many minutes.
PROCESS_TESTS = {"cluster", "compatibility", "server"}
# The root crate's directory also holds everything that is in no crate.
ROOT_CRATE_FILES = ("src/", "benches/", "config/", "tests/")
OTHER_TESTS = ("tests/console/", "tests/go/", "tests/kubernetes/")
WORKSPACE_FILES = {"Cargo.toml", "Cargo.lock", "clippy.toml", "rust-toolchain.toml", ".cargo/config.toml"}

# `cargo test -p CRATE` gives the dependencies other features than `cargo test --workspace` does, and so compiles them
# again. So this script builds the whole workspace with --keep-going, and this wrapper of rustc fails at once for each
# unit that the check does not need. Cargo builds those units when another command asks for them.
WRAPPER = """#!/bin/sh
source= mode=plain
for argument; do
    case $argument in
        *.rs) source=${argument#"$CHECK_ROOT/"} ;;
        --test | test) mode=test ;;
    esac
done
case $CHECK_OMITTED in *" $source:$mode "*) exit 1 ;; esac
exec ${CHECK_WRAPPER:+"$CHECK_WRAPPER"} "$@"
"""

# What rustc compiles in one run: a target's main source file, and whether it is compiled as a test.
type Unit = tuple[str, bool]


@dataclass(frozen=True)
class Target:
    name: str
    kind: str
    source: str
    has_tests: bool
    has_doc_tests: bool


@dataclass
class Crate:
    name: str
    # Relative to the workspace, with a final slash. It is empty for the root crate.
    directory: str
    targets: list[Target] = field(default_factory=list)
    dependencies: set[str] = field(default_factory=set)
    test_dependencies: set[str] = field(default_factory=set)


def output(*command: str) -> str:
    result = subprocess.run(command, cwd=ROOT, stdout=subprocess.PIPE, text=True, check=False)
    if result.returncode:
        sys.exit(f"`{' '.join(command)}` failed in {ROOT}, so nothing was checked")
    return result.stdout


def succeeds(*command: str) -> bool:
    return subprocess.run(command, cwd=ROOT, check=False).returncode == 0


def relative(path: str) -> str:
    return Path(path).resolve().relative_to(ROOT).as_posix()


def read_crates() -> dict[str, Crate]:
    crates = {}
    for package in json.loads(output("cargo", "metadata", "--no-deps", "--format-version=1"))["packages"]:
        crate = crates[package["name"]] = Crate(package["name"], relative(package["manifest_path"]).removesuffix("Cargo.toml"))
        for target in package["targets"]:
            kind = target["kind"][0]
            if kind != "custom-build" and not target.get("required-features"):
                crate.targets.append(Target(target["name"], kind, relative(target["src_path"]), target["test"], target["doctest"]))
        for dependency in package["dependencies"]:
            if "path" in dependency:
                (crate.test_dependencies if dependency["kind"] == "dev" else crate.dependencies).add(dependency["name"])
    return crates


def default_base() -> str:
    """The commit at which this branch left its upstream branch, or else `main`."""
    for branch in ("@{upstream}", "main"):
        found = subprocess.run(["git", "merge-base", "HEAD", branch], cwd=ROOT, capture_output=True, text=True, check=False)
        if found.returncode == 0:
            return found.stdout.strip()
    return "HEAD"


def changed_files(base: str) -> list[str]:
    changed = output("git", "diff", "--name-only", "--no-renames", "-z", base, "--")
    untracked = output("git", "ls-files", "--others", "--exclude-standard", "-z")
    return sorted(set((changed + untracked).split("\0")) - {""})


def owner(file: str, crates: Iterable[Crate]) -> str | None:
    """The name of the crate that a file belongs to.

    >>> crates = [Crate("rusd", ""), Crate("store", "crates/store/"), Crate("rusd-kit", "tests/kit/")]
    >>> [owner(file, crates) for file in ("crates/store/Cargo.toml", "tests/kit/src/lib.rs", "tests/server/main.rs")]
    ['store', 'rusd-kit', 'rusd']
    >>> [owner(file, crates) for file in ("crates/store-x/a.rs", "crates/store/DESIGN.md", "tests/go/a.txt", "tests/a.tsv")]
    [None, None, None, None]
    """
    if file.endswith(".md"):
        return None
    crate = max((crate for crate in crates if file.startswith(crate.directory)), key=lambda crate: len(crate.directory))
    in_root_crate = file.startswith(ROOT_CRATE_FILES) and not file.startswith(OTHER_TESTS) and not file.endswith(".tsv")
    return crate.name if crate.directory or in_root_crate else None


def is_tested(crate: Crate, target: Target, files: Sequence[str]) -> bool:
    """An integration test of the root crate runs only if its own files have changed, and it starts no servers.

    >>> tests = [Target(name, "test", f"tests/{name}/main.rs", True, False) for name in ("library", "cluster", "architecture")]
    >>> [is_tested(Crate("rusd", ""), test, ["tests/library/a.rs", "tests/cluster/a.rs"]) for test in tests]
    [True, False, False]
    """
    if crate.directory or target.kind != "test":
        return target.has_tests
    return target.name not in PROCESS_TESTS and any(file.startswith(target.source.removesuffix("main.rs")) for file in files)


def with_dependencies(chosen: Iterable[Crate], crates: dict[str, Crate]) -> set[str]:
    """The crates that the tests of the chosen ones link.

    >>> a, b = Crate("a", "a/", test_dependencies={"b"}), Crate("b", "b/", dependencies={"c"}, test_dependencies={"d"})
    >>> sorted(with_dependencies([a], {"a": a, "b": b, "c": Crate("c", "c/"), "d": Crate("d", "d/")}))
    ['a', 'b', 'c']
    """
    found: set[str] = set()
    waiting = [name for crate in chosen for name in (crate.name, *crate.test_dependencies)]
    while waiting:
        if (name := waiting.pop()) in crates and name not in found:
            found.add(name)
            waiting += crates[name].dependencies
    return found


def compile_units(command: Sequence[str], wanted: set[Unit], omitted: set[Unit]) -> dict[Unit, str | None] | None:
    """Returns the units that cargo has built, each with its executable. Returns None unless it has all wanted units.

    Cargo's exit status says nothing, because the omitted units fail.
    """
    wrapper = ROOT / os.environ.get("CARGO_TARGET_DIR", "target") / "check-rustc"
    wrapper.parent.mkdir(parents=True, exist_ok=True)
    if not wrapper.is_file() or wrapper.read_text(encoding="utf-8") != WRAPPER:
        wrapper.write_text(WRAPPER, encoding="utf-8")
        wrapper.chmod(0o755)
    environment = os.environ | {
        "RUSTC_WRAPPER": str(wrapper),
        "CHECK_WRAPPER": os.environ.get("RUSTC_WRAPPER", ""),
        "CHECK_ROOT": str(ROOT),
        "CHECK_OMITTED": "".join(f" {source}:{'test' if test else 'plain'} " for source, test in omitted),
    }
    arguments = ["cargo", command[0], "--workspace", "--locked", "--keep-going", "--message-format=json", *command[1:]]
    built: dict[Unit, str | None] = {}
    shown, failed = set(), False
    with (
        wrapper.with_name("check.log").open("w", encoding="utf-8") as log,
        subprocess.Popen(arguments, cwd=ROOT, env=environment, stdout=subprocess.PIPE, stderr=log, text=True) as cargo,
    ):
        for message in (json.loads(line) for line in cargo.stdout or () if line.startswith("{")):
            if message["reason"] == "compiler-message":
                failed |= message["message"]["level"].startswith("error")
                if (text := message["message"]["rendered"]) not in shown:
                    shown.add(text)
                    print(text, end="")
            elif message["reason"] == "compiler-artifact":
                target, test = message["target"], message["profile"]["test"]
                if not message["fresh"]:
                    print(f"  compiled {target['name']}{' (test)' if test else ''}")
                if Path(target["src_path"]).resolve().is_relative_to(ROOT):
                    built[relative(target["src_path"]), test] = message["executable"]
    if not failed and (lacking := sorted({source for source, _ in wanted - built.keys()})):
        print(Path(log.name).read_text(encoding="utf-8"))
        print(f"cargo did not compile {', '.join(lacking)}. Its output above also has an error for each omitted crate.")
        failed = True
    return None if failed else built


class Report:
    def __init__(self) -> None:
        self.results: list[tuple[str, bool, float]] = []
        self.unchecked: list[str] = []

    def check(self, name: str, run: Callable[[], bool]) -> bool:
        print(f"=== {name}")
        began = time.monotonic()
        passed = run()
        self.results.append((name, passed, time.monotonic() - began))
        return passed

    def conclude(self) -> int:
        print()
        for name, passed, seconds in self.results:
            print(f"{'ok' if passed else 'FAILED':8}{seconds:5.0f} s  {name}")
        for what in self.unchecked:
            print(f"not checked: {what}")
        if not self.results:
            print("Nothing was checked. Name a crate, or a commit with --since.")
            return 2
        print("Run .ci/run for everything else.")
        return 0 if all(passed for _, passed, _ in self.results) else 1


def run_test(executable: str, crate: Crate) -> bool:
    """Runs a test's executable in the directory and with the variables that `cargo test` gives it."""
    settings = tomllib.loads((ROOT / ".cargo/config.toml").read_text(encoding="utf-8")).get("env", {})
    environment = {name: value for name, value in settings.items() if isinstance(value, str)} | dict(os.environ)
    environment["CARGO_MANIFEST_DIR"] = str(ROOT / crate.directory)
    # It would replace the server that was just built.
    environment.pop("RUSD_BIN", None)
    return subprocess.run([executable, "--quiet"], cwd=ROOT / crate.directory, env=environment, check=False).returncode == 0


def check_rust(report: Report, chosen: list[Crate], crates: dict[str, Crate], files: Sequence[str]) -> None:
    names = [crate.name for crate in chosen]
    listed = ", ".join(names)
    needed = with_dependencies(chosen, crates)
    everything = {(target.source, test) for crate in crates.values() for target in crate.targets for test in (False, True)}
    libraries = {(target.source, False) for name in needed for target in crates[name].targets if target.kind == "lib"}
    targets = [(crate, target) for crate in chosen for target in crate.targets]
    tests = [(crate, target) for crate, target in targets if is_tested(crate, target, files)]

    def lint() -> bool:
        own = {(target.source, test) for _, target in targets for test in (False, True)}
        wanted = {(target.source, True) for _, target in targets if target.has_tests}
        wanted |= {(target.source, False) for _, target in targets if target.kind in ("lib", "bin")}
        return compile_units(["clippy", "--all-targets", "--", "-D", "warnings"], wanted, everything - libraries - own) is not None

    executables: dict[Unit, str | None] = {}

    def build() -> bool:
        wanted = {(target.source, True) for _, target in tests}
        # An integration test needs the programs of its crate.
        owners = [crate for crate, target in tests if target.kind == "test"]
        programs = {(target.source, False) for crate in owners for target in crate.targets if target.kind == "bin"}
        built = compile_units(["build", "--tests", "--profile=test"], wanted, everything - libraries - programs - wanted)
        executables.update(built or {})
        return built is not None

    report.check(f"format of {listed}", partial(succeeds, "cargo", "fmt", "--check", *(f"--package={name}" for name in names)))
    if report.check(f"clippy on {listed}", lint) and tests and report.check(f"build of the tests of {listed}", build):
        for crate, target in tests:
            executable = str(executables[target.source, True])
            report.check(f"tests of {crate.name}: {target.kind} {target.name}", partial(run_test, executable, crate))
    else:
        report.unchecked.append(f"the tests of {listed}" + ("" if tests else ", because there are none"))

    for crate in chosen:
        if left := [f"--test {it.name}" for it in crate.targets if it.has_tests and not is_tested(crate, it, files)]:
            report.unchecked.append(f"more tests of {crate.name}: cargo test --workspace {' '.join(left)}")
        if any(target.has_doc_tests for target in crate.targets):
            report.unchecked.append(f"the doc tests of {crate.name}: cargo test --workspace --doc")
    users = [name for name, crate in crates.items() if name not in names and with_dependencies([crate], crates) & set(names)]
    if users:
        report.unchecked.append(f"the crates that depend on these: {abridged(sorted(users))}")


def check_go(report: Report, files: Sequence[str]) -> None:
    if not shutil.which("go"):
        report.unchecked.append(f"{abridged(files)}, because Go is not installed")
        return

    def is_formatted() -> bool:
        result = subprocess.run(["gofmt", "-d", *files], cwd=ROOT, stdout=subprocess.PIPE, text=True, check=False)
        print(result.stdout, end="")
        return result.returncode == 0 and not result.stdout

    report.check(f"format of {abridged(files)}", is_formatted)
    directories = {PurePosixPath(file).parent for file in files if file.startswith("tests/go/") and "/testdata/" not in file}
    if suites := sorted(f"./{directory.relative_to('tests/go')}" for directory in directories):
        report.check(f"go vet {abridged(suites)}", partial(succeeds, "go", "-C", "tests/go", "vet", *suites))
    report.unchecked.append("the Go tests: .ci/run build go-tools go")


def abridged(names: Sequence[str]) -> str:
    """
    >>> abridged("ab"), abridged("abcdefg")
    ('a, b', 'a, b, c, d, e and 2 more')
    """
    return ", ".join(names[:5]) + (f" and {len(names) - 5} more" if names[5:] else "")


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--since", metavar="COMMIT")
    parser.add_argument("crates", nargs="*", metavar="CRATE")
    arguments = parser.parse_args()
    crates = read_crates()
    if unknown := set(arguments.crates) - crates.keys():
        parser.error(f"there is no crate {', '.join(sorted(unknown))}: use {', '.join(sorted(crates))}")
    if arguments.crates and arguments.since:
        parser.error("name crates or a commit, but not both")

    report = Report()
    files = [] if arguments.crates else changed_files(arguments.since or default_base())
    owners = {file: owner(file, crates.values()) for file in files}
    if names := sorted({*arguments.crates, *filter(None, owners.values())}):
        check_rust(report, [crates[name] for name in names], crates, files)

    existing = [file for file in files if (ROOT / file).is_file()]
    if go := [file for file in existing if file.endswith(".go")]:
        check_go(report, go)
    scripts = [file for file in existing if file.endswith((".sh", ".py", ".js", ".ci/run")) and "/testdata/" not in file]
    if scripts:
        report.check(f"linters on {abridged(scripts)}", partial(succeeds, "scripts/lint.sh", *scripts))

    rest = [file for file in files if not owners[file] and file not in go and file not in scripts]
    if settings := [file for file in rest if file in WORKSPACE_FILES]:
        report.unchecked.append(f"the effect of {abridged(settings)} on all crates: cargo test --workspace")
    if pages := [file for file in rest if file.endswith(".md")]:
        report.unchecked.append(f"the links of {abridged(pages)}: cargo test --workspace --test docs")
    if others := [file for file in rest if file not in settings and file not in pages]:
        report.unchecked.append(abridged(others))
    return report.conclude()


if __name__ == "__main__":
    # The output of this script and of its children must stay in order in a pipe.
    sys.stdout = os.fdopen(sys.stdout.fileno(), "w", buffering=1, closefd=False)
    sys.exit(main())
