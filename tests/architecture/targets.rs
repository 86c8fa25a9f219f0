//! A target without tests sets `test = false` or `doctest = false`, which saves a build. It must then gain none.

use crate::assert_only;
use crate::tree::{Source, Violation};

/// The line of each unit test, or of each example in a comment that rustdoc would compile.
fn tests_in(source: &Source, setting: &str) -> Vec<usize> {
    let (mut found, mut is_in_block) = (Vec::new(), false);
    for (number, line) in (1..).zip(source.text.lines().map(str::trim)) {
        let comment = line.strip_prefix("///").or(line.strip_prefix("//!"));
        let fence = comment.and_then(|it| it.trim().strip_prefix("```"));
        is_in_block ^= fence.is_some();
        let is_rust = |it| ["", "rust", "no_run", "should_panic", "compile_fail"].contains(&it);
        let is_test = match setting {
            "doctest" => is_in_block && fence.is_some_and(|it| it.split(',').any(is_rust)),
            _ => line.starts_with("#[test]") || line.starts_with("#[tokio::test"),
        };
        found.extend(is_test.then_some(number));
    }
    found
}

#[test]
fn a_target_that_runs_no_tests_has_none() {
    crate::with_sources(|sources| {
        let metadata = crate::layers::metadata();
        let (mut found, mut checked): (Vec<Violation>, _) = (Vec::new(), 0);
        let packages = metadata["packages"].as_array().unwrap();
        for target in packages
            .iter()
            .flat_map(|it| it["targets"].as_array().unwrap())
        {
            let path = std::path::Path::new(target["src_path"].as_str().unwrap());
            let path = path.strip_prefix(crate::root()).unwrap().to_str().unwrap();
            let (files, settings) = match target["kind"][0].as_str() {
                Some("lib") => (path.trim_end_matches("lib.rs"), &["test", "doctest"][..]),
                Some("bin") => (path, &["test"][..]),
                _ => continue,
            };
            for setting in settings.iter().filter(|it| target[**it] == false) {
                checked += 1;
                for source in sources.iter().filter(|it| it.path.starts_with(files)) {
                    let what = format!("this test never runs: remove `{setting} = false`");
                    let lines = tests_in(source, setting);
                    found.extend(lines.into_iter().map(|it| source.at(it, what.clone())));
                }
            }
        }
        assert!(checked > 0);
        assert_only(&found, []);
    });
}

#[test]
fn unit_tests_and_examples_are_found() {
    let text = "/// ```text\n/// ```\n/// ```\n/// ```\n#[test]\nfn f() {}";
    let found = ["doctest", "test"].map(|it| tests_in(&Source::new("a.rs", text), it));
    assert_eq!(found, [[3], [5]]);
}
