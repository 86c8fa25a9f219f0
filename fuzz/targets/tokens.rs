//! What a client sends as its token: nothing names a user but the very bytes that were issued.

use super::{Case, Outcome, Target};
use rusd_auth::Jwt;
use rusd_messages::Index;
use rusd_messages::auth::SignedLogin;
use rusd_messages::cells::simple_tokens::SimpleTokens;

/// See the module.
pub const TARGET: Target = Target {
    name: "tokens",
    corpus,
    run,
    cases: 4_000,
};

/// Both issuers, and a token of each.
fn issue() -> (SimpleTokens, Jwt, Case) {
    let (simple, secret, login) = (SimpleTokens::default(), "abcdefghijklmnop", Index(42));
    simple.issue(login, "ann", secret, 0);
    let jwt = Jwt::new("HS256".parse().unwrap(), Some(&[7; 32]), None).unwrap();
    let signed = SignedLogin {
        user: "ann".into(),
        revision: 3,
        password: Some([5; 16]),
    };
    let tokens = [
        SimpleTokens::text(secret, login),
        jwt.sign(&signed, 1).unwrap(),
    ];
    (simple, jwt, tokens.map(String::into_bytes).into())
}

fn corpus() -> Vec<Case> {
    vec![issue().2]
}

fn run(parts: &[Vec<u8>]) -> Outcome {
    let (simple, jwt, issued) = issue();
    let mut outcome = Outcome::Accepted;
    for token in parts {
        let user = simple
            .user(token, 0, 1)
            .or_else(|| Some(jwt.verify(token, 0)?.login.user));
        assert_eq!(user.as_deref(), issued.contains(token).then_some("ann"));
        if user.is_none() {
            outcome = Outcome::Refused;
        }
    }
    outcome
}
