//! `dist` inherits the package settings of `release`, so it must undo each of them.

#[test]
fn the_shipped_build_optimizes_every_package_fully() {
    let manifest = std::fs::read_to_string(crate::root().join("Cargo.toml")).unwrap();
    let manifest: toml::Table = manifest.parse().unwrap();
    let (quick, dist) = (
        &manifest["profile"]["release"],
        &manifest["profile"]["dist"],
    );
    for (package, settings) in quick["package"].as_table().unwrap() {
        for key in settings.as_table().unwrap().keys() {
            let undone = dist["package"].get(package).and_then(|it| it.get(key));
            assert_eq!(undone, Some(&dist[key]), "{key} of {package}");
        }
    }
}
