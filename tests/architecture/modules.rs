//! Some crates have several large modules. These have an order, and each uses only those before it.

use crate::tree::{Source, Violation};

#[rustfmt::skip]
const ORDERS: &[(&str, &[&str])] = &[
    ("src/", &["storage", "node", "operations", "server"]),
    ("server/net/src/", &["reload", "tls", "client", "listen", "discovery"]),
    ("server/process/src/", &["logging", "audit", "metrics"]),
    ("server/rpc/src/", &["grpc", "http"]),
];

fn upward_uses(source: &Source) -> Vec<Violation> {
    let place = ORDERS.iter().find_map(|(folder, order)| {
        let module = source.path.strip_prefix(folder)?.split(['/', '.']).next()?;
        let own = order.iter().position(|it| *it == module)?;
        Some((module, &order[own + 1..]))
    });
    let Some((module, later)) = place.filter(|_| !source.is_test()) else {
        return Vec::new();
    };
    source
        .product_names()
        .iter()
        .filter(|name| match &name.segments[..] {
            [root, used, ..] => root == "crate" && later.contains(&used.as_str()),
            _ => false,
        })
        .map(|name| source.at(name.line, format!("{name} is not below {module}")))
        .collect()
}

#[test]
fn modules_use_only_those_below_them() {
    crate::with_sources(|sources| {
        let found: Vec<Violation> = sources.iter().flat_map(upward_uses).collect();
        crate::assert_only(&found, []);
    });
}

#[test]
fn an_upward_use_is_reported() {
    let found = |path, text| upward_uses(&Source::new(path, text)).len();
    let both = "use crate::{reload, listen::Share};";
    assert_eq!(found("server/net/src/tls/mod.rs", both), 1);
    assert_eq!(found("server/net/src/discovery/srv.rs", both), 0);
    assert_eq!(found("src/node.rs", "fn f() { crate::server::run() }"), 1);
}
