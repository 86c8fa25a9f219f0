//! The modules of `src` have an order, and each uses only those before it. So they have no cycle.

use crate::tree::{Source, Violation, names};

#[rustfmt::skip]
const ORDER: &[&str] = &[
    "config", "reload", "logging", "net", "audit", "process", "process_metrics", "tls", "client", "listen", "discovery",
    "disk", "api", "rpc", "http", "peer", "node", "operations", "server",
];

/// The roots of the library and of the programs.
const ROOTS: &[&str] = &["lib", "main", "sled_sync", "bin"];

fn upward_uses(source: &Source) -> Vec<Violation> {
    let rank = |module: &str| ORDER.iter().position(|it| *it == module);
    let path = source.path.strip_prefix("src/");
    let module = path.and_then(|it| it.split(['/', '.']).next());
    let Some(module) = module.filter(|it| !ROOTS.contains(it) && !source.is_test()) else {
        return Vec::new();
    };
    let Some(own) = rank(module) else {
        return vec![source.at(1, format!("add {module} to the order of the modules"))];
    };
    names(source.product())
        .into_iter()
        .filter(|name| match &name.segments[..] {
            [root, used, ..] if root == "crate" => rank(used).is_none_or(|it| it > own),
            _ => false,
        })
        .map(|name| source.at(name.line, format!("{name} is not below {module}")))
        .collect()
}

#[test]
fn modules_use_only_those_below_them() {
    let found: Vec<Violation> = crate::sources().iter().flat_map(upward_uses).collect();
    crate::assert_only(&found, []);
}

#[test]
fn an_upward_use_a_re_export_and_an_unlisted_module_are_reported() {
    let found = |path, text| upward_uses(&Source::new(path, text)).len();
    assert_eq!(
        found("src/disk/log.rs", "use crate::{config, peer::Survey};"),
        1
    );
    assert_eq!(
        found("src/tls/mod.rs", "fn f() { crate::traces::is_on() }"),
        1
    );
    assert_eq!(found("src/new.rs", ""), 1);
    assert_eq!(found("src/node.rs", "use crate::disk::DataDir;"), 0);
}
