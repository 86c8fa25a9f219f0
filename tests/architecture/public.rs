//! An item is `pub` only if another crate needs it. The compiler then reports it when it falls out of use.
//!
//! Uses are found by name, so an unneeded item with a common name passes.

use crate::tree::{Source, Violation};
use proc_macro2::{Delimiter, TokenStream, TokenTree};
use std::collections::{BTreeMap, BTreeSet};

/// Libraries that the user docs offer to other programs.
const DOCUMENTED: &[&str] = &[
    "crates/storage/src/",
    "crates/store/src/",
    "crates/store-sharded/src/",
    "src/storage/",
];

/// File, a part of the finding, why.
#[rustfmt::skip]
const EXCEPTIONS: &[(&str, &str, &str)] = &[
    ("actors/members/src/version.rs", "NotAVersion", "the error of a public type's FromStr"),
    ("proto/src/codec.rs", "CountingDecoder", "an associated type of a public type's Codec"),
    ("proto/src/codec.rs", "CountingEncoder", "an associated type of a public type's Codec"),
    ("proto/src/release.rs", "NotARelease", "the error of a public type's FromStr"),
];

const KINDS: [&str; 7] = ["fn", "struct", "enum", "trait", "type", "static", "const"];
/// The owner of an item outside `impl`.
const FREE: &str = "-";

struct Item {
    name: String,
    line: usize,
    is_type: bool,
    /// The words of its signature, variants and public fields.
    exposes: BTreeSet<String>,
}

fn is_word(token: &TokenTree, word: &str) -> bool {
    matches!(token, TokenTree::Ident(it) if it == word)
}

fn is_mark(token: &TokenTree, mark: char) -> bool {
    matches!(token, TokenTree::Punct(it) if it.as_char() == mark)
}

fn inside(token: &TokenTree, delimiter: Delimiter) -> Option<TokenStream> {
    match token {
        TokenTree::Group(it) if it.delimiter() == delimiter => Some(it.stream()),
        _ => None,
    }
}

fn words(tokens: impl IntoIterator<Item = TokenTree>, found: &mut BTreeSet<String>) {
    for token in tokens {
        match token {
            TokenTree::Ident(word) => drop(found.insert(word.to_string())),
            TokenTree::Group(group) => words(group.stream(), found),
            _ => {}
        }
    }
}

/// For a scan from left to right: whether a token is outside angle brackets.
fn outside_generics() -> impl FnMut(&TokenTree) -> bool {
    let (mut depth, mut is_arrow) = (0, false);
    move |token| {
        depth += i32::from(is_mark(token, '<')) - i32::from(is_mark(token, '>') && !is_arrow);
        is_arrow = is_mark(token, '-');
        depth == 0
    }
}

fn is_public(tokens: &[TokenTree]) -> bool {
    let is_scope = |token: &TokenTree| {
        let first = inside(token, Delimiter::Parenthesis).and_then(|it| it.into_iter().next());
        first.is_some_and(|it| {
            ["crate", "super", "in"]
                .iter()
                .any(|scope| is_word(&it, scope))
        })
    };
    tokens
        .windows(2)
        .any(|it| is_word(&it[0], "pub") && !is_scope(&it[1]))
}

/// Adds the words of a struct's public fields.
fn public_fields(declaration: &[TokenTree], exposes: &mut BTreeSet<String>) {
    let body = declaration
        .iter()
        .rev()
        .find_map(|it| inside(it, Delimiter::Brace).or_else(|| inside(it, Delimiter::Parenthesis)));
    let body = Vec::from_iter(body.unwrap_or_default());
    let mut is_outside = outside_generics();
    for field in body.split_inclusive(|it| is_outside(it) && is_mark(it, ',')) {
        if is_public(field) {
            words(field.iter().cloned(), exposes);
        }
    }
}

fn item(tokens: &[TokenTree], owner: &str) -> Option<Item> {
    let (at, kind) = tokens.windows(2).enumerate().find_map(|(at, pair)| {
        let kind = KINDS.into_iter().find(|it| is_word(&pair[0], it))?;
        (!is_word(&pair[1], "fn") && !is_word(&pair[1], "unsafe")).then_some((at, kind))
    })?;
    let (name, rest) = (&tokens[at + 1], &tokens[at + 2..]);
    let mut exposes = BTreeSet::new();
    match kind {
        "struct" => public_fields(rest, &mut exposes),
        "fn" => words(rest.split_last()?.1.iter().cloned(), &mut exposes),
        _ => words(rest.iter().cloned(), &mut exposes),
    }
    exposes.remove(owner);
    Some(Item {
        name: name.to_string(),
        line: name.span().start().line,
        is_type: matches!(kind, "struct" | "enum" | "trait" | "type"),
        exposes,
    })
}

fn public_items(tokens: TokenStream, owner: &str) -> Vec<Item> {
    let (tokens, mut found) = (Vec::from_iter(tokens), Vec::new());
    let body = |token: &TokenTree| inside(token, Delimiter::Brace);
    for declaration in tokens.split_inclusive(|it| is_mark(it, ';') || body(it).is_some()) {
        let mut is_outside = outside_generics();
        let head: Vec<String> = declaration
            .iter()
            .filter(|it| is_outside(it) && matches!(it, TokenTree::Ident(_)))
            .map(ToString::to_string)
            .take_while(|it| it != "where")
            .collect();
        match (&head[..], declaration.last().and_then(body)) {
            ([first, .., name], Some(body)) if first == "impl" => {
                found.extend(public_items(body, name))
            }
            ([.., keyword, _], Some(body)) if keyword == "mod" => {
                found.extend(public_items(body, FREE))
            }
            _ if is_public(declaration) => found.extend(item(declaration, owner)),
            _ => {}
        }
    }
    found
}

/// The folder `src` of the library that a file belongs to. Programs and integration tests are other crates.
fn library<'a>(source: &'a Source, all: &[Source]) -> Option<&'a str> {
    let (folder, file) = source
        .path
        .split_at(source.path.find("src/")? + "src/".len());
    let root = format!("{folder}lib.rs");
    let is_program = file == "main.rs" || file.starts_with("bin/");
    (!is_program && all.iter().any(|it| it.path == root)).then_some(folder)
}

fn declarations(sources: &[Source]) -> Vec<(&str, &Source, Item)> {
    let mut found = Vec::new();
    for source in sources.iter().filter(|it| !it.is_test()) {
        if let Some(library) = library(source, sources) {
            let items = public_items(source.product(), FREE);
            found.extend(items.into_iter().map(|it| (library, source, it)));
        }
    }
    found
}

fn needlessly_public(sources: &[Source]) -> Vec<Violation> {
    let mut used: BTreeMap<Option<&str>, BTreeSet<String>> = BTreeMap::new();
    for source in sources {
        // An exported macro expands in other crates.
        let user = library(source, sources).filter(|_| !source.text.contains("#[macro_export]"));
        words(source.tokens.clone(), used.entry(user).or_default());
    }
    let (all, mut found) = (declarations(sources), Vec::new());
    for (library, source, item) in &all {
        let name = item.name.as_str();
        let is_documented = DOCUMENTED.iter().any(|it| source.path.starts_with(it));
        let is_named = || {
            used.iter()
                .any(|(user, words)| *user != Some(*library) && words.contains(name))
        };
        let is_exposed = || {
            item.is_type
                && all
                    .iter()
                    .any(|it| it.0 == *library && it.2.exposes.contains(name))
        };
        if !is_documented && !is_named() && !is_exposed() {
            let what = format!("no other crate needs {name}: make it pub(crate)");
            found.push(source.at(item.line, what));
        }
    }
    found
}

#[test]
fn items_are_public_only_for_other_crates() {
    crate::with_sources(|sources| {
        let found = needlessly_public(sources);
        crate::assert_only(&found, EXCEPTIONS.iter().map(|it| (it.0, it.1)));
    });
}

#[test]
fn an_unneeded_public_item_is_reported() {
    #[rustfmt::skip]
    let cases = [
        ("pub(crate) fn f() {} pub fn used() {} #[cfg(test)] pub fn g() {}", None),
        ("pub mod m { pub const fn f() {} }", Some("needs f")),
        ("impl<T: Fn() -> u8> New<T> { pub fn old() {} }", Some("needs old")),
        ("pub struct S(u8); pub fn used() -> S {}", None),
        ("pub struct S(u8); pub fn used() { S(1); }", Some("needs S")),
        ("pub struct S(u8); pub struct Used { s: S }", Some("needs S")),
    ];
    for (text, expected) in cases {
        let sources = [
            Source::new("a/src/lib.rs", text),
            Source::new(
                "b/src/main.rs",
                "use a::{Used, used}; pub enum OfAProgram {}",
            ),
        ];
        match (&needlessly_public(&sources)[..], expected) {
            ([], None) => {}
            ([one], Some(text)) if one.what.contains(text) => {}
            (found, _) => panic!("{text}: {found:?}"),
        }
    }
}
