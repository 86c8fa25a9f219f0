#!/usr/bin/env python3
"""Prints the public Rust API of a source tree as Rust code that uses every item once.

    list=tests/compatibility/releases/rust-api.txt
    scripts/rust-api.py TREE | LC_ALL=C sort -u -o $list - $list

TREE is a checkout of a release, or a directory with its rustdoc JSON files. tests/compatibility/rust_api.rs compiles
the output, so a build fails if an item is gone, is private, or no longer accepts the same types. The output has one
line for each path, field, variant, function and set of trait implementations. A type that a caller cannot name is
written as `_`. Items that cannot be written at all are listed on stderr.
"""

import json
import os
import re
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

Json = Any

# The library crates that are meant for use. The crates under tests/ are not.
CRATES = """rusd rusd_archive rusd_auth rusd_backup rusd_bbolt rusd_compactor rusd_consistency rusd_console rusd_doctor
    rusd_gateway rusd_lease rusd_members rusd_messages rusd_mvcc rusd_proto rusd_proxy rusd_raft rusd_snapshot
    rusd_state rusd_storage rusd_uploader rusd_watch rusd_x509 store store_sharded""".split()
FORMAT_VERSION = 57
# rustdoc reports where an item of another crate is defined, which is often a private module. These patterns give its
# public path. An item that matches none is treated as unnameable.
PUBLIC_PATHS = [
    (r"core::(?:option|result|clone|cmp|marker|default)::(Option|Result|Clone|Copy|Default|Send|Sync|Eq|Ord)", r"\1"),
    (r"alloc::(?:vec|string|boxed)::(Vec|String|Box)", r"\1"),
    (r"(?:core|alloc|std)::(sync::atomic|sync::mpsc)::(\w+)", r"std::\1::\2"),
    (r"(?:core|alloc|std)::(\w+)::(?:\w+::)*(\w+)", r"std::\1::\2"),
    (r"tokio::sync::(watch|oneshot|mpsc)::(?:\w+::)*(\w+)", r"tokio::sync::\1::\2"),
    (r"tokio::(\w+)::(?:\w+::)*(\w+)", r"tokio::\1::\2"),
    (r"hyper::(body|service)::(?:\w+::)*(\w+)", r"hyper::\1::\2"),
    (r"raft_proto::(?:\w+::)*(\w+)", r"raft::eraftpb::\1"),
    (r"serde_json::(?:\w+::)*(Value|Error)", r"serde_json::\1"),
    (r"futures_core::(future|stream)::(\w+)", r"futures_core::\1::\2"),
    (r"prometheus::metrics::Collector", r"prometheus::core::Collector"),
    (r"prost::encoding::(?:\w+::)*(\w+)", r"prost::encoding::\1"),
    (r"(actix|actix_rt|arc_swap|bytes|flume|http|http_body|prost)::(?:\w+::)*(\w+)", r"\1::\2"),
]
# tonic generates the methods in these modules from the gRPC methods, which tests/compatibility/interface.rs checks.
GENERATED = re.compile(r"rusd_proto::\w+::\w+_(client|server)::")
CHECKED_TRAITS = {
    "Clone", "Copy", "Debug", "Default", "Deref", "Display", "Eq", "Error", "From", "FromStr", "Future", "Hash",
    "Iterator", "Ord", "PartialEq", "PartialOrd", "Send", "Sync", "TryFrom",
}  # fmt: skip


class Unnameable(Exception):
    """A caller cannot write this type or trait."""


def variant_of(value: Json) -> tuple[str, Json]:
    """The name and content of an enum value in rustdoc's JSON."""
    return (value, None) if isinstance(value, str) else next(iter(value.items()))


class Api:
    """The public items of all crates, and the paths that lead to them."""

    def __init__(self, directory: Path) -> None:
        files = [directory / f"{name}.json" for name in CRATES]
        self.crates = {file.stem: json.loads(file.read_text()) for file in files if file.exists()}
        if {crate["format_version"] for crate in self.crates.values()} != {FORMAT_VERSION}:
            sys.exit(f"{directory} has no rustdoc JSON of format {FORMAT_VERSION}: update this script")
        self.defined = {
            (summary["kind"], *summary["path"]): (name, int(number))
            for name, crate in self.crates.items()
            for number, summary in crate["paths"].items()
            if summary["crate_id"] == 0
        }
        self.paths: dict[tuple[str, int], list[str]] = {}
        for name, crate in self.crates.items():
            self.visit((name, crate["root"]), name)

    def item(self, key: tuple[str, int]) -> Json:
        return self.crates[key[0]]["index"].get(str(key[1]))

    def resolve(self, crate: str, number: int) -> tuple[str, int]:
        """Follows an id to the workspace crate that defines the item."""
        summary = self.crates[crate]["paths"].get(str(number))
        return self.defined.get((summary["kind"], *summary["path"]), (crate, number)) if summary else (crate, number)

    def visit(self, module: tuple[str, int], path: str) -> None:
        for number in self.item(module)["inner"]["module"]["items"]:
            key = (module[0], number)
            kind, inner = variant_of(self.item(key)["inner"])
            name = inner["name"] if kind == "use" else self.item(key)["name"]
            if kind == "use":
                key = self.resolve(module[0], inner["id"])
                if inner["is_glob"]:
                    self.visit(key, path)
                    continue
            name = f"r#{name}" if name in ("type", "match", "move") else name
            self.paths.setdefault(key, []).append(f"{path}::{name}")
            if self.item(key) and "module" in self.item(key)["inner"]:
                self.visit(key, f"{path}::{name}")

    def name(self, crate: str, number: int) -> str:
        """A public path of an item, preferably in the crate that defines it."""
        key = self.resolve(crate, number)
        if key in self.paths and self.item(key):
            return min(self.paths[key], key=lambda path: (not path.startswith(f"{key[0]}::"), len(path), path))
        defined_at = "::".join(self.crates[crate]["paths"].get(str(number), {"path": []})["path"])
        for pattern, public in PUBLIC_PATHS:
            if match := re.fullmatch(pattern, defined_at):
                return match.expand(public)
        raise Unnameable(defined_at)


class Printer:
    """Writes the types of one crate. In a function body, lifetimes and unnameable types are left to inference."""

    def __init__(self, api: Api, crate: str, self_type: Json = None, in_body: bool = True) -> None:
        self.api, self.crate, self.self_type, self.in_body = api, crate, self_type, in_body

    def type(self, value: Json) -> str:
        try:
            return self.exact_type(*variant_of(value))
        except Unnameable:
            if not self.in_body:
                raise
            return "_"

    def exact_type(self, kind: str, inner: Json) -> str:
        match kind:
            case "resolved_path":
                return self.path(inner)
            case "generic":
                return self.type(self.self_type) if inner == "Self" else str(inner)
            case "primitive" if inner != "never":
                return str(inner)
            case "tuple":
                return f"({', '.join(map(self.type, inner))}{',' if len(inner) == 1 else ''})"
            case "slice":
                return f"[{self.type(inner)}]"
            case "array":
                return f"[{self.type(inner['type'])}; {inner['len'] if inner['len'].isdigit() else '_'}]"
            case "borrowed_ref":
                lifetime = self.lifetime(inner["lifetime"] or "'_")
                prefix = ("" if lifetime == "'_" else f"{lifetime} ") + ("mut " if inner["is_mutable"] else "")
                target = self.type(inner["type"])
                return f"&{prefix}({target})" if " + " in target else f"&{prefix}{target}"
            case "dyn_trait":
                return "dyn " + " + ".join(self.path(bound["trait"]) for bound in inner["traits"])
            case "impl_trait" if not self.in_body:
                return f"impl {self.bounds(inner)}"
            case "function_pointer":
                return "fn" + self.call([type_ for _, type_ in inner["sig"]["inputs"]], inner["sig"]["output"])
            case "qualified_path" if "generic" in inner["self_type"]:
                return f"{self.type(inner['self_type'])}::{inner['name']}"
        raise Unnameable(kind)

    def lifetime(self, name: str) -> str:
        return "'_" if self.in_body and name != "'static" else name

    def call(self, inputs: list[Json], output: Json) -> str:
        return f"({', '.join(map(self.type, inputs))})" + (f" -> {self.type(output)}" if output else "")

    def path(self, path: Json) -> str:
        name = self.api.name(self.crate, path["id"])
        kind, inner = variant_of(path["args"] or "none")
        if kind == "parenthesized":
            return name + self.call(inner["inputs"], inner["output"])
        arguments = []
        for argument in inner["args"] if inner else []:
            kind, value = variant_of(argument)
            arguments.append(self.lifetime(value) if kind == "lifetime" else self.type(value.get("type", value)))
        for constraint in inner["constraints"] if inner else []:
            kind, value = variant_of(constraint["binding"])
            binding = f" = {self.type(value['type'])}" if kind == "equality" else f": {self.bounds(value)}"
            arguments.append(constraint["name"] + binding)
        return f"{name}<{', '.join(arguments)}>" if arguments else name

    def bounds(self, bounds: list[Json]) -> str:
        written = []
        for kind, inner in map(variant_of, bounds):
            if kind == "trait_bound":
                written.append(("?" if inner["modifier"] == "maybe" else "") + self.path(inner["trait"]))
            elif kind == "outlives":
                written.append(inner)
        return " + ".join(written)


class Item:
    """Writes the lines for one item and its members."""

    def __init__(self, api: Api, key: tuple[str, int]) -> None:
        self.api, self.crate = api, key[0]
        self.path = api.name(*key)
        self.kind, self.inner = variant_of(api.item(key)["inner"])
        self.body = Printer(api, self.crate, {"resolved_path": {"id": key[1], "args": None}})

    def members(self, numbers: list[int | None]) -> Iterator[tuple[str, str, Json]]:
        """The name, kind and content of each public member."""
        for number in numbers:
            if number is not None and (item := self.api.item((self.crate, number))):
                yield (f"r#{item['name']}" if item["name"] == "type" else item["name"], *variant_of(item["inner"]))

    def wrap(
        self, generics: list[Json], body: str, self_type: Json = None, inputs: Json = (), qualifier: str = ""
    ) -> str:
        """A function around `body` that declares these generic parameters."""
        printer = Printer(self.api, self.crate, self_type, in_body=False)
        names: list[str] = []
        predicates: list[str] = []
        try:
            for parameter in (parameter for level in generics for parameter in level["params"]):
                kind, inner = variant_of(parameter["kind"])
                if kind == "lifetime":
                    names.insert(0, parameter["name"])
                elif kind == "const":
                    names.append(f"const {parameter['name']}: {printer.type(inner['type'])}")
                elif not inner["is_synthetic"]:
                    names.append(parameter["name"])
                    predicates += [f"{names[-1]}: {printer.bounds(inner['bounds'])}"] if inner["bounds"] else []
            for predicate in (predicate for level in generics for predicate in level["where_predicates"]):
                inner = predicate["bound_predicate"]
                predicates.append(f"{printer.type(inner['type'])}: {printer.bounds(inner['bounds'])}")
            arguments = ", ".join(f"{name}: {printer.type(type_)}" for name, type_ in inputs)
        except Unnameable as error:
            print(f"not checked, {error} is unnameable: {body}", file=sys.stderr)
            return ""
        declared = f"<{', '.join(names)}>" if names else ""
        where = f" where {', '.join(predicates)}" if predicates else ""
        if not (declared or arguments or qualifier):
            return f"check!({body});"
        return f"const _: () = {{ {qualifier}fn f{declared}({arguments}){where} {{ {body}; }} }};"

    def function(self, callee: str, function: Json, generics: list[Json], self_type: Json = None) -> str:
        printer = Printer(self.api, self.crate, self_type)
        arguments: list[str] = []
        inputs: list[tuple[str, Json]] = []
        for _, type_ in function["sig"]["inputs"]:
            if '"impl_trait"' in json.dumps(type_):
                inputs.append((f"a{len(inputs)}", type_))
                arguments.append(inputs[-1][0])
            else:
                arguments.append(f"any::<{printer.type(type_)}>()")
        parameters = [(p["name"], *variant_of(p["kind"])) for p in function["generics"]["params"]]
        explicit = [name for name, kind, inner in parameters if kind != "lifetime" and not inner.get("is_synthetic")]
        call = callee + (f"::<{', '.join(explicit)}>" if explicit else "") + f"({', '.join(arguments)})"
        is_async = function["header"]["is_async"]
        call += ".await" if is_async else ""
        call = f"unsafe {{ {call} }}" if function["header"]["is_unsafe"] else call
        output = printer.type(function["sig"]["output"]) if function["sig"]["output"] else "()"
        body = f"let _: {output} = {call}"
        return self.wrap([*generics, function["generics"]], body, self_type, inputs, "async " if is_async else "")

    def own_type(self) -> str:
        parameters = [self.body.lifetime(p["name"]) if "lifetime" in p["kind"] else p["name"]
                      for p in self.inner["generics"]["params"]]  # fmt: skip
        return f"{self.path}<{', '.join(parameters)}>" if parameters else self.path

    def fields(self, shape: Json) -> list[tuple[str, str]]:
        kind, inner = variant_of(shape)
        numbers = inner if kind == "tuple" else inner["fields"] if inner else []
        return [(name, self.body.type(type_)) for name, _, type_ in self.members(numbers)]

    def implementations(self) -> Iterator[str]:
        traits = []
        for _, _, block in self.members(self.inner["impls"]):
            if block["trait"] is None:
                owner = f"<{self.body.type(block['for'])}>"
                for name, kind, inner in self.members(block["items"]):
                    if kind == "function":
                        yield self.function(f"{owner}::{name}", inner, [block["generics"]], block["for"])
                    else:
                        type_ = self.body.type(inner["type"])
                        yield self.wrap([block["generics"]], f"let _: {type_} = {owner}::{name}")
            elif not (block["blanket_impl"] or block["is_negative"] or block["generics"]["params"]):
                try:
                    trait = Printer(self.api, self.crate, block["for"], in_body=False).path(block["trait"])
                except Unnameable:
                    continue
                is_checked = block["trait"]["path"].split("::")[-1] in CHECKED_TRAITS or trait.split("::")[0] in CRATES
                if is_checked and self.body.type(block["for"]) == self.path and not re.search("&|'_", trait):
                    traits.append(trait)
        if traits:
            yield f"implements!({self.path}: {' + '.join(sorted(traits))});"

    def lines(self) -> Iterator[str]:
        generics = [self.inner["generics"]] if isinstance(self.inner, dict) and "generics" in self.inner else []
        match self.kind:
            case "function":
                yield self.function(self.path, self.inner, [])
            case "constant" | "static":
                yield self.wrap([], f"let _: &{self.body.type(self.inner['type'])} = &{self.path}")
            case "struct":
                for name, type_ in self.fields(self.inner["kind"]):
                    yield self.wrap(generics, f"let _: &{type_} = &any::<&{self.own_type()}>().{name}")
                yield from self.implementations()
            case "enum":
                for name, _, variant in self.members(self.inner["variants"]):
                    fields = list(enumerate(self.fields(variant["kind"])))
                    pattern = "".join(f"{field}: f{n}, " for n, (field, _) in fields)
                    uses = "".join(f" let _: &{type_} = f{n};" for n, (_, type_) in fields)
                    value = f"any::<&{self.own_type()}>()"
                    yield self.wrap(generics, f"if let {self.path}::{name} {{ {pattern}.. }} = {value} {{{uses} }}")
                yield from self.implementations()
            case "trait":
                yield from self.trait_methods(generics)

    def trait_methods(self, generics: list[Json]) -> Iterator[str]:
        implementor = {"name": f"This: {self.own_type()}", "kind": {"type": {"is_synthetic": False, "bounds": []}}}
        generics = [*generics, {"params": [implementor], "where_predicates": []}]
        for name, kind, inner in self.members(self.inner["items"]):
            member = f"<This as {self.own_type()}>::{name}"
            if kind == "function":
                yield self.function(member, inner, generics, {"generic": "This"})
            else:
                yield self.wrap(generics, f"let _ = {member}" if kind == "assoc_const" else f"any::<&{member}>()")
        if self.inner["is_dyn_compatible"] and len(generics[0]["params"]) == 0 and not self.has_associated_types():
            yield self.wrap([], f"any::<&dyn {self.path}>()")

    def has_associated_types(self) -> bool:
        return any(kind == "assoc_type" for _, kind, _ in self.members(self.inner["items"]))


def rustdoc_json(tree: Path) -> Path:
    """The directory with the JSON files of a tree. JSON output is unstable, so it needs RUSTC_BOOTSTRAP."""
    if not (tree / "Cargo.toml").exists():
        return tree
    target = tree.resolve() / "target"
    settings = {
        "RUSTC_BOOTSTRAP": ",".join(CRATES),
        "RUSTDOCFLAGS": "-Z unstable-options --output-format json",
        "CARGO_TARGET_DIR": str(target),
    }
    excluded = [f"--exclude=rusd-{crate.parent.name}" for crate in tree.glob("tests/*/Cargo.toml")]
    command = ["cargo", "doc", "--workspace", "--exclude=store-compare", *excluded, "--lib", "--no-deps", "--locked"]
    subprocess.run(command, cwd=tree, env=os.environ | settings, check=True)
    return target / "doc"


def main() -> None:
    if len(sys.argv) != 2:
        sys.exit(__doc__)
    api = Api(rustdoc_json(Path(sys.argv[1])))
    print("// Generated by scripts/rust-api.py. Do not remove a line: programs depend on it.")
    for path in sorted({path for paths in api.paths.values() for path in paths}):
        print(f"use {path} as _;")
    for key in sorted((key for key in api.paths if api.item(key)), key=lambda key: api.name(*key)):
        if not GENERATED.match(api.name(*key)):
            for line in filter(None, Item(api, key).lines()):
                print(line)


if __name__ == "__main__":
    main()
