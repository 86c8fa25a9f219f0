//! The shipped programs are fully optimized, although their profile inherits the settings of `release`.

use super::root;

/// The lines of a table in a manifest, without comments.
fn table<'a>(manifest: &'a str, header: &'a str) -> impl Iterator<Item = &'a str> {
    let lines = manifest.lines().skip_while(move |line| *line != header);
    let lines = lines.skip(1).take_while(|line| !line.starts_with('['));
    lines.filter(|line| !line.is_empty() && !line.starts_with('#'))
}

fn package(line: &str) -> &str {
    line.split(['.', ' ']).next().unwrap()
}

/// The packages that have settings in `release`, and do not get level 3 back in `dist`.
fn less_optimized(manifest: &str) -> Vec<&str> {
    let is_restored = |name: &str| {
        table(manifest, "[profile.dist.package]")
            .any(|line| package(line) == name && line.contains("opt-level = 3"))
    };
    let lowered = table(manifest, "[profile.release.package]").map(package);
    lowered.filter(|name| !is_restored(name)).collect()
}

#[test]
fn dist_undoes_each_level_that_release_lowers() {
    let manifest = std::fs::read_to_string(root().join("Cargo.toml")).unwrap();
    assert_ne!(table(&manifest, "[profile.release.package]").count(), 0);
    assert_eq!(less_optimized(&manifest), [""; 0]);
}

#[test]
fn a_package_that_dist_omits_or_keeps_low_is_found() {
    let manifest = "[profile.release.package]\n# A comment.\na.opt-level = 0\nb = { opt-level = 1 }\nc.opt-level = 0\n\
                    [profile.dist.package]\na.opt-level = 3\nb.opt-level = 2\n";
    assert_eq!(less_optimized(manifest), ["b", "c"]);
}
