//! `api::Context` has methods in one file only. A service declares the handles that it uses with `handles!` in its own file.

use crate::tree::{Source, Violation};
use crate::{assert_only, with_sources};
use proc_macro2::{Delimiter, TokenStream, TokenTree};

const HOME: &str = "server/api/src/context.rs";

/// The line of each `impl` block that has `Context` directly before its body.
fn impl_lines(tokens: TokenStream) -> Vec<usize> {
    let tokens: Vec<_> = tokens.into_iter().collect();
    let (mut found, mut start) = (Vec::new(), 0);
    for (at, token) in tokens.iter().enumerate() {
        if let TokenTree::Group(group) = token {
            found.extend(impl_lines(group.stream()));
            if group.delimiter() == Delimiter::Brace {
                let head = &tokens[start..at];
                let has = |word: &str| head.iter().any(|it| is_word(it, word));
                if head.last().is_some_and(|it| is_word(it, "Context")) && has("impl") && !has("fn")
                {
                    found.push(group.span().start().line);
                }
                start = at + 1;
            }
        }
    }
    found
}

fn is_word(token: &TokenTree, word: &str) -> bool {
    matches!(token, TokenTree::Ident(it) if it == word)
}

fn misplaced_impls(source: &Source) -> Vec<Violation> {
    if source.path == HOME {
        return Vec::new();
    }
    let what = "impl Context: put these methods on a service's handles";
    let lines = impl_lines(source.product());
    lines
        .into_iter()
        .map(|line| source.at(line, what))
        .collect()
}

#[test]
fn context_has_no_impl_in_another_file() {
    with_sources(|sources| {
        let declares = |it: &Source| it.path == HOME && it.text.contains("struct Context {");
        assert!(sources.iter().any(declares), "{HOME} must declare Context");
        let server = sources.iter().filter(|it| it.is_server() && !it.is_test());
        assert_only(&Vec::from_iter(server.flat_map(misplaced_impls)), []);
    });
}

#[test]
fn an_impl_in_another_file_is_reported() {
    for (path, text, count) in [
        (HOME, "struct Context { clock: C } impl Context {}", 0),
        (
            "server/api/src/services/kv.rs",
            "impl Context { fn f() {} }",
            1,
        ),
        (
            "server/peer/src/x.rs",
            "mod m { impl T for api::Context {} }",
            1,
        ),
        (
            "server/api/src/services/kv.rs",
            "fn f(_: impl T) -> &Context { g() }",
            0,
        ),
    ] {
        assert_eq!(
            misplaced_impls(&Source::new(path, text)).len(),
            count,
            "{text}"
        );
    }
}
