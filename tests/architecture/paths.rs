//! A rule over a path that does not exist checks nothing. So each path in the tables of these tests must exist.

use crate::tree::{Source, Violation};
use proc_macro2::{TokenStream, TokenTree};

fn is_path(text: &str) -> bool {
    let is_plain = |it: char| it.is_ascii_alphanumeric() || "/._-".contains(it);
    text.contains('/') && text.chars().all(is_plain)
}

fn paths_in(tokens: TokenStream, found: &mut Vec<(usize, String)>) {
    for token in tokens {
        match token {
            TokenTree::Group(group) => paths_in(group.stream(), found),
            TokenTree::Literal(literal) => {
                let text = literal.to_string().trim_matches('"').to_owned();
                found.extend(is_path(&text).then(|| (literal.span().start().line, text)));
            }
            _ => {}
        }
    }
}

/// The missing paths in a file's constants. Its functions may name any path, as examples.
fn missing(source: &Source) -> Vec<Violation> {
    let (mut paths, mut is_constant) = (Vec::new(), false);
    for token in source.tokens.clone() {
        match token.to_string().as_str() {
            "const" => is_constant = true,
            ";" | "fn" => is_constant = false,
            _ if is_constant => paths_in(token.into(), &mut paths),
            _ => {}
        }
    }
    paths.retain(|(_, path)| !crate::root().join(path).exists());
    let violation = |(line, path)| source.at(line, format!("{path} does not exist"));
    paths.into_iter().map(violation).collect()
}

#[test]
fn the_tables_name_only_paths_that_exist() {
    crate::with_sources(|sources| {
        let own = sources
            .iter()
            .filter(|it| it.path.starts_with("tests/architecture/"));
        crate::assert_only(&Vec::from_iter(own.flat_map(missing)), []);
    });
}

#[test]
fn a_missing_path_is_reported() {
    let text = r#"const A: &[&str] = &["src/", "gone/", "a / b"]; fn f() { "example/x.rs"; }"#;
    let found = missing(&Source::new("a.rs", text));
    assert_eq!(
        Vec::from_iter(found.iter().map(|it| it.what.as_str())),
        ["gone/ does not exist"]
    );
}
