//! The routes of the peer port, each with its method and its callers.

use super::{
    archives, batch, comparison, diagnosis, dial, leadership, lease_batches, lease_times, mixed,
    snapshot, tunnels,
};
use http::Method;

/// A route, by the callers that it serves.
#[derive(Clone, Copy, Debug)]
pub(super) enum Route<'a> {
    Public(Public),
    Unnamed(Unnamed<'a>),
    Named(Named<'a>),
}

/// Routes for anyone. They return no key, value or hash of a value.
#[derive(Clone, Copy, Debug)]
pub(super) enum Public {
    Version,
    Members,
    Probe,
    Downgrade,
    Agreement,
}

/// Routes on which etcd does not name itself. While a member has no key, they are for anyone.
#[derive(Clone, Copy, Debug)]
pub(super) enum Unnamed<'a> {
    Hash,
    Renew,
    TimeToLive,
    /// With the learner's ID.
    Promote(&'a str),
}

/// Routes for a caller that may use the name of a member.
#[derive(Clone, Copy, Debug)]
pub(super) enum Named<'a> {
    /// With `KIND/SENDER`.
    Stream(&'a str),
    Messages,
    Image,
    Extension(Extension<'a>),
}

/// Routes that etcd does not have.
#[derive(Clone, Copy, Debug)]
pub(super) enum Extension<'a> {
    Lineage,
    Archives,
    Facts,
    Page,
    /// With an index.
    Digest(&'a str),
    /// With an index.
    CatchUp(&'a str),
    Leadership,
    LeaseTimes,
    LeaseLink,
    Tunnel,
}

impl<'a> Route<'a> {
    /// The route of a path, and its method.
    pub(super) fn of(path: &'a str) -> Option<(Method, Self)> {
        use Route::{Named as N, Public as P, Unnamed as U};
        let own = |it| N(Named::Extension(it));
        let (get, post) = (|it| (Method::GET, it), |it| (Method::POST, it));
        let below = |prefix: &str| path.strip_prefix(prefix);
        Some(match path {
            "/version" => get(P(Public::Version)),
            "/members" => get(P(Public::Members)),
            dial::PROBE_PATH => get(P(Public::Probe)),
            "/downgrade/enabled" => get(P(Public::Downgrade)),
            mixed::AGREEMENT_PATH => get(P(Public::Agreement)),
            comparison::HASH_PATH => get(U(Unnamed::Hash)),
            "/leases" => post(U(Unnamed::Renew)),
            dial::LEASE_PATH => post(U(Unnamed::TimeToLive)),
            _ if let Some(id) = below("/members/promote/") => post(U(Unnamed::Promote(id))),
            _ if let Some(rest) = below("/raft/stream/") => get(N(Named::Stream(rest))),
            "/raft" | batch::PATH => post(N(Named::Messages)),
            snapshot::IMAGE_PATH => post(N(Named::Image)),
            snapshot::LINEAGE_PATH => get(own(Extension::Lineage)),
            archives::PATH => get(own(Extension::Archives)),
            diagnosis::FACTS_PATH => get(own(Extension::Facts)),
            snapshot::PAGE_PATH => post(own(Extension::Page)),
            _ if let Some(at) = below(comparison::DIGEST_PATH) => get(own(Extension::Digest(at))),
            _ if let Some(at) = below(snapshot::CATCH_UP_PATH) => post(own(Extension::CatchUp(at))),
            leadership::PATH => post(own(Extension::Leadership)),
            lease_times::PATH => post(own(Extension::LeaseTimes)),
            lease_batches::PATH => post(own(Extension::LeaseLink)),
            _ if path.starts_with(tunnels::PREFIX) => get(own(Extension::Tunnel)),
            _ => return None,
        })
    }
}
