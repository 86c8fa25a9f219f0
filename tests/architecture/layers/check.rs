//! Compares the tables with the manifests.

use super::{FOR_BUILDS_OF, FOR_TESTS, FOR_TESTS_OF, LAYERS, ROOMS, Room};
use crate::tree::Source;
use serde_json::Value;
use std::collections::BTreeMap;
use std::process::Command;
use std::sync::LazyLock;

/// A crate and one of its dependencies, as `cargo metadata` tells them.
#[derive(Clone, Debug)]
struct Dependency {
    of: String,
    on: String,
    /// `normal`, `dev` or `build`, whatever the target.
    kind: String,
}

fn dependencies(metadata: &Value) -> Vec<Dependency> {
    let mut found = Vec::new();
    for package in metadata["packages"].as_array().unwrap() {
        for dependency in package["dependencies"].as_array().unwrap() {
            found.push(Dependency {
                of: package["name"].as_str().unwrap().to_owned(),
                on: dependency["name"].as_str().unwrap().to_owned(),
                kind: dependency["kind"].as_str().unwrap_or("normal").to_owned(),
            });
        }
    }
    found
}

pub fn metadata() -> Value {
    static METADATA: LazyLock<Value> = LazyLock::new(read_metadata);
    Value::clone(&METADATA)
}

fn read_metadata() -> Value {
    let output = Command::new(env!("CARGO"))
        .args(["metadata", "--format-version=1", "--no-deps", "--offline"])
        .current_dir(crate::root())
        .output()
        .unwrap();
    assert!(
        output.status.success(),
        "{}",
        String::from_utf8_lossy(&output.stderr)
    );
    serde_json::from_slice(&output.stdout).unwrap()
}

/// The name and the folder of each package. The folder of the root package is empty.
fn folders(metadata: &Value) -> Vec<(String, String)> {
    let of = |package: &Value| {
        let manifest = std::path::Path::new(package["manifest_path"].as_str().unwrap());
        let folder = manifest.parent().unwrap().strip_prefix(crate::root());
        (
            package["name"].as_str().unwrap().to_owned(),
            folder.unwrap().to_string_lossy().into_owned(),
        )
    };
    Vec::from_iter(metadata["packages"].as_array().unwrap().iter().map(of))
}

/// Packages outside every layer, and dependencies of the product on an earlier layer.
fn against_the_layers(folders: &[(String, String)], dependencies: &[Dependency]) -> Vec<String> {
    let (mut found, mut layers) = (Vec::new(), BTreeMap::new());
    for (package, folder) in folders {
        let top = folder.split('/').next().unwrap();
        match LAYERS.iter().position(|layer| layer.contains(&top)) {
            Some(layer) => drop(layers.insert(package, layer)),
            None => found.push(format!("{folder} is in no layer")),
        }
    }
    for Dependency { of, on, kind } in dependencies {
        if kind != "dev" && layers.get(on).is_some_and(|it| Some(it) < layers.get(of)) {
            found.push(format!("{of} depends on {on}, of an earlier layer"));
        }
    }
    found
}

fn is_allowed(rooms: &[Room], dependency: &Dependency) -> bool {
    let Some(room) = rooms.iter().find(|room| room.name == dependency.of) else {
        return false;
    };
    let on = dependency.on.as_str();
    let pair = (room.name, on);
    match dependency.kind.as_str() {
        "normal" => room.ours.contains(&on) || room.foreign.contains(&on),
        "dev" => {
            room.ours_for_tests.contains(&on)
                || FOR_TESTS.contains(&on)
                || FOR_TESTS_OF.contains(&pair)
        }
        _ => FOR_BUILDS_OF.contains(&pair),
    }
}

/// Dependencies that no row allows, crates without a row, and rows that nothing needs.
fn wrong(rooms: &[Room], packages: &[String], dependencies: &[Dependency]) -> Vec<String> {
    let mut found = Vec::new();
    for package in packages {
        if !rooms.iter().any(|room| room.name == package) {
            found.push(format!("{package} has no row"));
        }
    }
    for dependency in dependencies {
        if !is_allowed(rooms, dependency) {
            let Dependency { of, on, kind } = dependency;
            found.push(format!("{of} may not depend on {on} ({kind})"));
        }
    }
    let is_there = |of: &str, on: &str, kind: &str| {
        let same = |d: &Dependency| d.of == of && d.on == on && d.kind == kind;
        dependencies.iter().any(same)
    };
    for room in rooms {
        let normal = room
            .ours
            .iter()
            .chain(room.foreign)
            .map(|on| (on, "normal"));
        for (on, kind) in normal.chain(room.ours_for_tests.iter().map(|on| (on, "dev"))) {
            if !is_there(room.name, on, kind) {
                found.push(format!(
                    "{} no longer depends on {on} ({kind}): its row says so",
                    room.name
                ));
            }
        }
    }
    found
}

/// Whether any of the sources names a crate.
fn unnamed(dependencies: &[Dependency], named: &dyn Fn(&str, &str) -> bool) -> Vec<String> {
    dependencies
        .iter()
        .filter(|dependency| {
            let pair = (dependency.of.as_str(), dependency.on.as_str());
            !NOT_NAMED.iter().any(|(of, on, _)| (*of, *on) == pair)
        })
        .filter(|dependency| !named(&dependency.of, &dependency.on.replace('-', "_")))
        .map(|dependency| format!("no source of {} names {}", dependency.of, dependency.on))
        .collect()
}

/// Who needs what without naming it in a source, and why.
const NOT_NAMED: &[(&str, &str, &str)] = &[
    ("rusd-x509", "rustls-webpki", "its library is called webpki"),
    (
        "rusd",
        "protoc-bin-vendored-linux-aarch_64",
        "scripts/protoc runs its protoc",
    ),
    (
        "rusd",
        "protoc-bin-vendored-linux-x86_64",
        "scripts/protoc runs its protoc",
    ),
    (
        "rusd",
        "protoc-bin-vendored-macos-x86_64",
        "scripts/protoc runs its protoc",
    ),
    ("rusd-proto", "tonic", "the generated code names it"),
    ("rusd-proto", "tonic-prost", "the generated code names it"),
];

#[test]
fn crates_depend_on_the_rooms_below_them() {
    let metadata = metadata();
    let packages = metadata["packages"].as_array().unwrap();
    let packages: Vec<String> = packages
        .iter()
        .map(|package| package["name"].as_str().unwrap().to_owned())
        .collect();
    let rooms = [ROOMS, super::server::ROOMS].concat();
    let found = wrong(&rooms, &packages, &dependencies(&metadata));
    assert!(found.is_empty(), "\n{}", found.join("\n"));
}

#[test]
fn a_folder_uses_only_the_layers_after_it() {
    let metadata = metadata();
    let found = against_the_layers(&folders(&metadata), &dependencies(&metadata));
    assert!(found.is_empty(), "\n{}", found.join("\n"));
}

#[test]
fn a_use_of_an_earlier_layer_and_a_new_folder_are_reported() {
    let folders = [("a", "actors/a"), ("b", "crates/b"), ("c", "new/c")]
        .map(|(name, folder)| (name.to_owned(), folder.to_owned()));
    let dependencies = [("a", "b", "normal"), ("b", "a", "dev"), ("b", "a", "build")]
        .map(|it| <[&str; 3]>::from(it).map(str::to_owned))
        .map(|[of, on, kind]| Dependency { of, on, kind });
    assert_eq!(
        against_the_layers(&folders, &dependencies),
        [
            "new/c is in no layer",
            "b depends on a, of an earlier layer"
        ]
    );
}

#[test]
fn each_package_has_a_description() {
    for package in metadata()["packages"].as_array().unwrap() {
        assert!(package["description"].is_string(), "{}", package["name"]);
    }
}

#[test]
fn every_dependency_is_named_in_a_source() {
    crate::with_sources(|sources| {
        let metadata = metadata();
        let folders = folders(&metadata);
        let mut packages: BTreeMap<&str, Vec<&Source>> = BTreeMap::new();
        for source in sources {
            let of = folders
                .iter()
                .filter(|(_, folder)| {
                    folder.is_empty() || source.path.starts_with(&format!("{folder}/"))
                })
                .max_by_key(|(_, folder)| folder.len());
            // The seeded fuzz targets belong to the root crate's tests too.
            packages
                .entry(of.unwrap().0.as_str())
                .or_default()
                .push(source);
        }
        let found = unnamed(&dependencies(&metadata), &|of, on| {
            // The library of the package md-5 has another name.
            let on = if on == "md_5" { "md5" } else { on };
            let mut names = packages[of].iter().flat_map(|source| source.names());
            names.any(|name| name.segments[0] == on)
        });
        assert!(found.is_empty(), "\n{}", found.join("\n"));
    });
}

#[test]
fn a_forbidden_dependency_is_reported_in_whatever_table() {
    let metadata = serde_json::json!({ "packages": [{ "name": "rusd-state", "dependencies": [
        { "name": "rusd-proto", "kind": null, "target": null, "rename": null },
        { "name": "tokio", "kind": null, "target": "cfg(unix)", "rename": null },
        { "name": "rusd-messages", "kind": null, "target": "cfg(unix)", "rename": null },
        { "name": "tonic", "kind": null, "target": null, "rename": "wire" },
        { "name": "rusd-raft", "kind": "dev", "target": null, "rename": null },
        { "name": "cc", "kind": "build", "target": null, "rename": null },
    ] }] });
    let rooms = [Room {
        name: "rusd-state",
        ours: &["rusd-proto"],
        foreign: &["bytes"],
        ours_for_tests: &[],
    }];
    let packages = ["rusd-state".to_owned(), "rusd-new".to_owned()];
    assert_eq!(
        wrong(&rooms, &packages, &dependencies(&metadata)),
        [
            "rusd-new has no row",
            "rusd-state may not depend on tokio (normal)",
            "rusd-state may not depend on rusd-messages (normal)",
            "rusd-state may not depend on tonic (normal)",
            "rusd-state may not depend on rusd-raft (dev)",
            "rusd-state may not depend on cc (build)",
            "rusd-state no longer depends on bytes (normal): its row says so",
        ]
    );
}

#[test]
fn a_dependency_that_nothing_names_is_reported() {
    let dependency = |on: &str| Dependency {
        of: "rusd-mvcc".to_owned(),
        on: on.to_owned(),
        kind: "normal".to_owned(),
    };
    let found = unnamed(
        &[dependency("parking-lot"), dependency("bytes")],
        &|_, on| on == "bytes",
    );
    assert_eq!(found, ["no source of rusd-mvcc names parking-lot"]);
}
