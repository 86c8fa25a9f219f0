//! Who may depend on whom: every table of dependencies, of every target, as cargo itself reads them.

use serde_json::Value;
use std::collections::BTreeSet;
use std::process::Command;

/// What a crate of the workspace may depend on: all of it, in the table of its kind.
struct Room {
    name: &'static str,
    /// Ours, for the product.
    ours: &'static [&'static str],
    /// Others', for the product.
    foreign: &'static [&'static str],
    /// Ours, for tests only. Others' for tests are in [`FOR_TESTS`].
    ours_for_tests: &'static [&'static str],
}

/// The house, from the ground up.
const ROOMS: &[Room] = &[
    Room {
        name: "store",
        ours: &[],
        foreign: &[
            "bytes",
            "crc32c",
            "fastrand",
            "futures-channel",
            "futures-util",
            "io-uring",
            "libc",
            "parking_lot",
            "rustix",
            "slab",
            "thiserror",
        ],
        ours_for_tests: &[],
    },
    Room {
        name: "rusd-proto",
        ours: &[],
        foreign: &[
            "bytes",
            "prost",
            "serde",
            "serde_json",
            "sha1",
            "thiserror",
            "tonic",
            "tonic-prost",
        ],
        ours_for_tests: &[],
    },
    Room {
        name: "rusd-storage",
        ours: &["rusd-proto", "store"],
        foreign: &[
            "arc-swap",
            "bytes",
            "crc32c",
            "flate2",
            "fs2",
            "futures-util",
            "libc",
            "lz4-sys",
            "parking_lot",
            "prost",
            "redb",
            "rustix",
            "sha2",
            "sled",
            "thiserror",
            "tracing",
            "twox-hash",
        ],
        ours_for_tests: &["rusd-kit"],
    },
    Room {
        name: "rusd-state",
        ours: &["rusd-proto", "rusd-storage"],
        foreign: &[
            "arc-swap",
            "base64",
            "bytes",
            "prost",
            "thiserror",
            "tracing",
        ],
        ours_for_tests: &["rusd-kit", "rusd-model"],
    },
    Room {
        name: "store-sharded",
        ours: &["store"],
        foreign: &["futures-util", "thiserror", "twox-hash"],
        ours_for_tests: &[],
    },
    Room {
        name: "store-compare",
        ours: &["store"],
        foreign: &["heed", "libc", "redb", "rustix", "sled", "tempfile"],
        ours_for_tests: &[],
    },
    Room {
        name: "rusd-bbolt",
        ours: &[],
        foreign: &["thiserror"],
        ours_for_tests: &[],
    },
    Room {
        name: "rusd-backup",
        ours: &["rusd-bbolt", "rusd-proto", "rusd-state", "rusd-storage"],
        foreign: &[
            "aws-lc-rs",
            "bytes",
            "crc32c",
            "prost",
            "serde_json",
            "thiserror",
        ],
        ours_for_tests: &[],
    },
    Room {
        name: "rusd-archive",
        ours: &["rusd-backup", "rusd-proto", "rusd-state", "rusd-storage"],
        foreign: &[
            "age",
            "bytes",
            "crc32c",
            "futures-util",
            "jiff",
            "object_store",
            "prost",
            "serde",
            "serde_json",
            "tempfile",
            "thiserror",
            "tokio",
            "url",
            "zstd",
        ],
        ours_for_tests: &[],
    },
    Room {
        name: "rusd-uploader",
        ours: &["rusd-archive", "rusd-messages"],
        foreign: &["actix", "flume", "prometheus", "tracing"],
        ours_for_tests: &[
            "rusd-backup",
            "rusd-kit",
            "rusd-model",
            "rusd-proto",
            "rusd-state",
            "rusd-storage",
        ],
    },
    Room {
        name: "rusd-messages",
        ours: &["rusd-proto"],
        foreign: &[
            "actix",
            "bytes",
            "flume",
            "prometheus",
            "prost",
            "rustix",
            "subtle",
            "thiserror",
            "tokio",
        ],
        ours_for_tests: &[],
    },
    Room {
        name: "rusd-raft",
        ours: &["rusd-messages", "rusd-proto"],
        foreign: &[
            "actix",
            "bytes",
            "crc32fast",
            "flume",
            "prometheus",
            "protobuf",
            "raft",
            "raft-engine",
            "slog",
            "thiserror",
            "tokio",
            "tracing",
        ],
        ours_for_tests: &["rusd-kit"],
    },
    Room {
        name: "rusd-mvcc",
        ours: &["rusd-messages", "rusd-proto", "rusd-state", "rusd-storage"],
        foreign: &[
            "actix",
            "arc-swap",
            "bytes",
            "flume",
            "libc",
            "prometheus",
            "prost",
            "thiserror",
            "tokio",
            "tracing",
        ],
        ours_for_tests: &["rusd-kit"],
    },
    Room {
        name: "rusd-watch",
        ours: &["rusd-messages", "rusd-proto"],
        foreign: &["actix", "bytes", "prometheus", "slab", "tracing"],
        ours_for_tests: &["rusd-kit"],
    },
    Room {
        name: "rusd-lease",
        ours: &["rusd-messages", "rusd-proto"],
        foreign: &["actix", "prometheus", "tracing"],
        ours_for_tests: &["rusd-kit"],
    },
    Room {
        name: "rusd-compactor",
        ours: &["rusd-messages", "rusd-proto"],
        foreign: &["actix", "prometheus", "tracing"],
        ours_for_tests: &["rusd-kit"],
    },
    Room {
        name: "rusd-consistency",
        ours: &["rusd-messages", "rusd-proto", "rusd-storage"],
        foreign: &["actix", "serde", "tracing"],
        ours_for_tests: &["rusd-kit", "rusd-state"],
    },
    Room {
        name: "rusd-members",
        ours: &["rusd-messages", "rusd-proto"],
        foreign: &["actix", "prometheus", "tracing"],
        ours_for_tests: &["rusd-kit"],
    },
    Room {
        name: "rusd-snapshot",
        ours: &["rusd-messages", "rusd-state"],
        foreign: &["actix"],
        ours_for_tests: &["rusd-kit", "rusd-storage"],
    },
    Room {
        name: "rusd-auth",
        ours: &["rusd-messages", "rusd-proto", "rusd-state"],
        foreign: &[
            "actix",
            "arc-swap",
            "aws-lc-rs",
            "base64",
            "bcrypt",
            "bytes",
            "jsonwebtoken",
            "parking_lot",
            "prometheus",
            "rand",
            "rustls",
            "serde_json",
            "tracing",
        ],
        ours_for_tests: &["rusd-kit", "rusd-storage"],
    },
    Room {
        name: "rusd",
        ours: &[
            "rusd-archive",
            "rusd-auth",
            "rusd-backup",
            "rusd-compactor",
            "rusd-consistency",
            "rusd-lease",
            "rusd-members",
            "rusd-messages",
            "rusd-mvcc",
            "rusd-proto",
            "rusd-raft",
            "rusd-snapshot",
            "rusd-state",
            "rusd-storage",
            "rusd-uploader",
            "rusd-watch",
        ],
        foreign: &[
            "actix-rt",
            "arc-swap",
            "aws-lc-rs",
            "base64",
            "bytes",
            "clap",
            "clap_complete",
            "clap_mangen",
            "config",
            "crc32c",
            "dns-lookup",
            "domain",
            "flate2",
            "flume",
            "fs2",
            "futures-core",
            "futures-util",
            "httlib-huffman",
            "http",
            "http-body",
            "http-body-util",
            "hyper",
            "hyper-util",
            "indicatif",
            "jiff",
            "libc",
            "mimalloc",
            "percent-encoding",
            "prometheus",
            "prost",
            "prost-reflect",
            "rand",
            "serde",
            "serde_json",
            "rcgen",
            "rustls",
            "rustls-native-certs",
            "rustls-webpki",
            "saphyr-parser",
            "socket2",
            "tempfile",
            "thiserror",
            "tokio",
            "tokio-rustls",
            "tokio-stream",
            "tokio-tungstenite",
            "tonic",
            "tonic-prost",
            "tonic-reflection",
            "tower",
            "tower-service",
            "tracing",
            "tracing-subscriber",
            "x509-parser",
        ],
        ours_for_tests: &[
            "rusd-bbolt",
            "rusd-history",
            "rusd-kit",
            "store",
            "store-sharded",
        ],
    },
    Room {
        name: "rusdctl",
        ours: &["rusd-archive", "rusd-proto"],
        foreign: &[
            "clap",
            "clap_complete",
            "clap_mangen",
            "futures-util",
            "http",
            "http-body-util",
            "hyper",
            "hyper-util",
            "jiff",
            "prost",
            "ratatui",
            "rustls",
            "rustls-native-certs",
            "serde",
            "serde_json",
            "tokio",
            "tokio-rustls",
            "tonic",
            "tower",
            "x509-parser",
        ],
        ours_for_tests: &[],
    },
    Room {
        name: "rusd-history",
        ours: &["rusd-model", "rusd-proto"],
        foreign: &["bytes", "prost", "thiserror"],
        ours_for_tests: &[],
    },
    Room {
        name: "rusd-kit",
        ours: &[],
        foreign: &["goldenscript"],
        ours_for_tests: &[],
    },
    Room {
        name: "rusd-model",
        ours: &["rusd-proto"],
        foreign: &["bytes", "proptest", "prost"],
        ours_for_tests: &[],
    },
    Room {
        name: "rusd-simulation",
        ours: &[
            "rusd-auth",
            "rusd-compactor",
            "rusd-consistency",
            "rusd-history",
            "rusd-lease",
            "rusd-members",
            "rusd-messages",
            "rusd-model",
            "rusd-mvcc",
            "rusd-proto",
            "rusd-raft",
            "rusd-snapshot",
            "rusd-state",
            "rusd-storage",
            "rusd-watch",
        ],
        foreign: &["base64", "bytes", "proptest", "prost", "raft", "rand"],
        ours_for_tests: &[],
    },
];

/// Others' crates that any test or bench may use.
const FOR_TESTS: &[&str] = &[
    "bytes",
    "criterion",
    "goldenscript",
    "proptest",
    "prost",
    "rand",
    "tempfile",
    "tokio",
];

/// Others' crates that the tests of one room use.
const FOR_TESTS_OF: &[(&str, &str)] = &[
    ("rusd", "actix"),
    ("rusd", "age"),
    ("rusd", "crc32fast"),
    ("rusd", "etcd-client"),
    ("rusd", "h2"),
    ("rusd", "proc-macro2"),
    ("rusd", "protoc-bin-vendored-linux-aarch_64"),
    ("rusd", "protoc-bin-vendored-linux-x86_64"),
    ("rusd", "protoc-bin-vendored-macos-x86_64"),
    ("rusd", "raft"),
    ("rusd", "toml"),
    ("rusd-raft", "actix-rt"),
    ("rusd-uploader", "age"),
];

/// Others' crates that a build script uses.
const FOR_BUILDS_OF: &[(&str, &str)] = &[
    ("rusd-proto", "prost"),
    ("rusd-proto", "prost-types"),
    ("rusd-proto", "protox"),
    ("rusd-proto", "tonic-prost-build"),
];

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

fn metadata() -> Value {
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
    ("rusd", "rustls-webpki", "its library is called webpki"),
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
    let found = wrong(ROOMS, &packages, &dependencies(&metadata));
    assert!(found.is_empty(), "\n{}", found.join("\n"));
}

#[test]
fn every_dependency_is_named_in_a_source() {
    let metadata = metadata();
    let mut named = BTreeSet::new();
    let folders: Vec<(String, String)> = metadata["packages"]
        .as_array()
        .unwrap()
        .iter()
        .map(|package| {
            let manifest = package["manifest_path"].as_str().unwrap();
            let folder = std::path::Path::new(manifest).parent().unwrap();
            let folder = folder
                .strip_prefix(crate::root())
                .unwrap()
                .to_string_lossy();
            (
                package["name"].as_str().unwrap().to_owned(),
                folder.into_owned(),
            )
        })
        .collect();
    for source in crate::sources() {
        let of = folders
            .iter()
            .filter(|(_, folder)| {
                folder.is_empty() || source.path.starts_with(&format!("{folder}/"))
            })
            .max_by_key(|(_, folder)| folder.len());
        for name in crate::tree::names(source.tokens.clone()) {
            // The seeded fuzz targets belong to the root crate's tests too.
            named.insert((of.unwrap().0.clone(), name.segments[0].clone()));
        }
    }
    let found = unnamed(&dependencies(&metadata), &|of, on| {
        named.contains(&(of.to_owned(), on.to_owned()))
    });
    assert!(found.is_empty(), "\n{}", found.join("\n"));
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
