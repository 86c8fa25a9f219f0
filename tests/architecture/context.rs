//! `api::Context` does not grow. A service declares the handles that it uses with `handles!` in its own file.

use crate::tree::{Source, Violation};
use crate::{assert_only, sources};
use proc_macro2::{Delimiter, TokenStream, TokenTree};

const HOME: &str = "server/api/src/context.rs";

/// The released fields. Callers build a `Context` with a struct literal, so a new field also breaks them.
const FIELDS: &str = "cluster member versions limits proposer request_ids connections strict_reconfig_check \
    learners_max guard renewer status views applied published serving stop_serving_on_defragment stalls clock \
    budget ports";

fn is_punct(token: &TokenTree, punct: char) -> bool {
    matches!(token, TokenTree::Punct(found) if found.as_char() == punct)
}

/// The line and body of each item that starts with `keyword` and has `Context` directly before its body.
fn items(tokens: TokenStream, keyword: &str) -> Vec<(usize, TokenStream)> {
    let tokens: Vec<_> = tokens.into_iter().collect();
    let (mut found, mut start) = (Vec::new(), 0);
    for (at, token) in tokens.iter().enumerate() {
        if let TokenTree::Group(group) = token {
            found.extend(items(group.stream(), keyword));
            if group.delimiter() == Delimiter::Brace {
                let head: Vec<_> = tokens[start..at].iter().map(ToString::to_string).collect();
                let has = |word: &str| head.iter().any(|it| it == word);
                if has(keyword) && !has("fn") && head.last().is_some_and(|it| it == "Context") {
                    found.push((group.span().start().line, group.stream()));
                }
                start = at + 1;
            }
        }
    }
    found
}

fn growth(source: &Source) -> Vec<Violation> {
    let mut found = Vec::new();
    if source.path != HOME {
        for (line, _) in items(source.product(), "impl") {
            found.push(source.at(
                line,
                "impl Context: put these methods on a service's handles",
            ));
        }
        return found;
    }
    let declarations = items(source.product(), "struct");
    assert_eq!(declarations.len(), 1, "{HOME} must declare Context");
    let body: Vec<_> = declarations[0].1.clone().into_iter().collect();
    for window in body.windows(3) {
        if let [TokenTree::Ident(name), colon, next] = window
            && is_punct(colon, ':')
            && !is_punct(next, ':')
            && !FIELDS.split(' ').any(|field| name == field)
        {
            let what = format!("new field Context::{name}: keep the service's state in Api");
            found.push(source.at(name.span().start().line, what));
        }
    }
    found
}

#[test]
fn context_gains_no_field_and_no_impl_in_another_file() {
    let mut sources = sources();
    sources.retain(|source| source.is_server() && !source.is_test());
    assert!(sources.iter().any(|source| source.path == HOME));
    assert_only(&sources.iter().flat_map(growth).collect::<Vec<_>>(), []);
}

#[test]
fn growth_of_context_is_reported() {
    for (path, text, count) in [
        (
            HOME,
            "struct Context { pub clock: a::B, pub c: C, d: D }",
            2,
        ),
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
        assert_eq!(growth(&Source::new(path, text)).len(), count, "{text}");
    }
}
