#!/usr/bin/env python3
"""Describes the code of others that a release contains.

    scripts/internal/dependencies.py lock        Cargo.lock without the crates of tests, builds and other systems
    scripts/internal/dependencies.py licenses    the license files of those crates, of etcdctl's modules and of the runtimes

License files are taken from whole packages, because some crates bundle a C library under another license.
"""

import json
import re
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
TRIPLES = ["x86_64-unknown-linux-gnu", "aarch64-unknown-linux-gnu"]
LICENSE_FILE = re.compile(r"(licen[cs]e|copying|copyright|notice|unlicense)(?!.*\.(rs|go|py|sh)$)", re.IGNORECASE)

# A description, and the license files.
Component = tuple[str, list[Path]]


def run(*command: str) -> str:
    return subprocess.check_output(command, cwd=ROOT, text=True).strip()


def linked_crates() -> set[tuple[str, str]]:
    targets = [f"--target={triple}" for triple in TRIPLES]
    tree = run("cargo", "tree", "--locked", "--edges=normal,no-proc-macro", "--prefix=none", *targets)
    return set(re.findall(r"^(\S+) v(\S+)", tree, re.MULTILINE))


def lock() -> str:
    head, *packages = (ROOT / "Cargo.lock").read_text(encoding="utf-8").split("[[package]]\n")
    starts = tuple(f'name = "{name}"\nversion = "{version}"\n' for name, version in linked_crates())
    return "[[package]]\n".join([head, *(package for package in packages if package.startswith(starts))])


def license_files(directory: Path) -> list[Path]:
    return sorted(path for path in directory.rglob("*") if LICENSE_FILE.match(path.name) and path.is_file())


def components() -> Iterator[Component]:
    linked = linked_crates()
    platforms = [f"--filter-platform={triple}" for triple in TRIPLES]
    for crate in json.loads(run("cargo", "metadata", "--locked", "--format-version=1", *platforms))["packages"]:
        if crate["source"] and (crate["name"], crate["version"]) in linked:
            facts = [f"{crate['name']} {crate['version']}", crate["license"], *crate["authors"], crate["repository"]]
            yield "; ".join(filter(None, facts)), license_files(Path(crate["manifest_path"]).parent)
    template = "{{with .Module}}{{.Path}} {{.Version}}\t{{.Dir}}{{end}}"
    modules = run("go", "-C", "tests/go/tools", "list", "-mod=readonly", "-deps", "-f", template, "go.etcd.io/etcd/etcdctl/v3")
    for line in sorted(set(modules.splitlines())):
        module, directory = line.split("\t")
        yield f"{module}; in the image's etcdctl", license_files(Path(directory))
    yield "Go's standard library; in the image's etcdctl", [Path(run("go", "env", "GOROOT")) / "LICENSE"]
    yield f"The standard library of {run('rustc', '--version')}; MIT OR Apache-2.0; The Rust Project Contributors", []
    yield (
        "glibc, from Debian, in the versions that the SBOM names; LGPL-2.1-or-later; scripts/dist.sh relinks rusd with another",
        [Path("/usr/share/doc/libc6/copyright"), Path("/usr/share/common-licenses/LGPL-2.1")],
    )
    yield "The CA certificates of the image", [Path("/usr/share/doc/ca-certificates/copyright")]


def licenses() -> str:
    """Lists the components, and then each distinct text once."""
    numbers: dict[str, int] = {}
    lines = ["rusd contains the following software. The numbers refer to the texts below.", ""]
    for description, files in components():
        texts = [file.read_text(encoding="utf-8", errors="replace").strip("\n") for file in files]
        found = sorted({numbers.setdefault(text, len(numbers) + 1) for text in texts})
        lines.append(f"{description} {found or '[the standard text of its license]'}")
    return "\n".join(lines + [f"\n======== [{number}]\n\n{text}" for text, number in numbers.items()])


if __name__ == "__main__":
    match sys.argv[1:]:
        case ["lock"]:
            print(lock())
        case ["licenses"]:
            print(licenses())
        case _:
            sys.exit(__doc__)
