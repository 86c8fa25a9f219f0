//! An administrator who turns auth on and keeps changing a user's password, and that user, who keeps logging in.

use crate::checks::accounts::USER;
use crate::host::Host;
use crate::member::Process;
use crate::member::api::{Ask, Read};
use base64::prelude::{BASE64_STANDARD, Engine};
use rusd_auth::TokenKind;
use rusd_proto::etcdserverpb::{self as pb, InternalRaftRequest};
use rusd_proto::request::ROOT;

/// So few that a random one is often right.
const PASSWORDS: &[&str] = &["red", "blue"];
/// Of the actions of clients, in a seed with auth.
const SHARE_PERCENT: u64 = 20;

/// The tokens of a seed. Auth stays off in five seeds of eight.
pub fn tokens_of(seed: u64) -> Option<TokenKind> {
    match seed % 8 {
        0 | 4 => Some(TokenKind::Simple { ttl_ms: 5_000 }),
        2 => Some(TokenKind::Signed),
        _ => None,
    }
}

/// With auth on, all writes are root's, at an auth revision that never gets old.
pub fn sign_as_root(request: &mut InternalRaftRequest) {
    let header = request.header.get_or_insert_default();
    (header.username, header.auth_revision) = (ROOT.to_owned(), u64::MAX);
}

/// Takes the turn of the clients at times; true if it has.
pub fn act(process: &Process, host: &mut Host) -> bool {
    if host.tokens.is_none() || !host.random.percent(SHARE_PERCENT) {
        return false;
    }
    let is_on = host.checks.accounts.newest().enabled;
    match host.random.within(0..10) {
        0..4 if is_on => {
            let password = host.random.pick(PASSWORDS);
            host.ask(Ask::Read(Read::Login(password)), None);
        }
        4..7 if is_on => process.present_token(host),
        _ => {
            let change = change(host);
            host.ask(Ask::Write(Box::new(change)), None);
        }
    }
    true
}

fn change(host: &mut Host) -> InternalRaftRequest {
    let (password, salt) = (host.random.pick(PASSWORDS), host.random.within(0..1 << 60));
    let hashed_password = BASE64_STANDARD.encode(format!("{password}#{salt}"));
    let state = host.checks.accounts.newest();
    let mut request = InternalRaftRequest::default();
    let mut users = [ROOT, USER].into_iter();
    if let Some(missing) = users.find(|user| !state.hashes.contains_key(*user)) {
        let add = request.auth_user_add.get_or_insert_default();
        (add.name, add.hashed_password) = (missing.to_owned(), hashed_password);
    } else if !state.root_has_role {
        let (user, role) = (ROOT.to_owned(), ROOT.to_owned());
        request.auth_user_grant_role = Some(pb::AuthUserGrantRoleRequest { user, role });
    } else if !state.enabled {
        request.auth_enable = Some(pb::AuthEnableRequest {});
    } else if host.random.percent(5) {
        request.auth_disable = Some(pb::AuthDisableRequest {});
    } else if host.random.percent(10) {
        request.auth_user_delete.get_or_insert_default().name = USER.to_owned();
    } else {
        let change = request.auth_user_change_password.get_or_insert_default();
        (change.name, change.hashed_password) = (USER.to_owned(), hashed_password);
    }
    request
}
