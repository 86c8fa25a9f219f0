//! The routes of the peer port, each with its method and its callers.

use super::stream::Kind;
use super::{
    archives, batch, comparison, diagnosis, dial, leadership, lease_batches, lease_times, mixed,
    snapshot, tunnels,
};
use http::Method;
use rusd_messages::judge::Purpose;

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
    /// With the sender's ID.
    Stream(Kind, &'a str),
    /// A stream of a kind that does not exist.
    NoStream,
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
    Tunnel {
        opens: bool,
    },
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
            _ if let Some(rest) = below("/raft/stream/") => {
                let stream = |(kind, from)| Some(Named::Stream(Kind::named(kind)?, from));
                get(N(rest
                    .split_once('/')
                    .and_then(stream)
                    .unwrap_or(Named::NoStream)))
            }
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
            _ if path.starts_with(tunnels::PREFIX) => get(own(Extension::Tunnel {
                opens: path.starts_with(tunnels::OPEN_PATH),
            })),
            _ => return None,
        })
    }

    /// What the judge must know of the route. `has_open_name` says whether any peer needs no key.
    pub(super) fn purpose(self, has_open_name: impl FnOnce() -> bool) -> Purpose {
        use Extension::*;
        match self {
            Self::Public(_) => Purpose::Public,
            Self::Unnamed(_) => Purpose::Unnamed {
                is_open: has_open_name(),
            },
            Self::Named(Named::Stream(..) | Named::NoStream) => Purpose::Stream,
            Self::Named(Named::Messages) => Purpose::Messages,
            Self::Named(Named::Image) => Purpose::Image,
            Self::Named(Named::Extension(route)) => match route {
                Lineage | Archives | Facts | Page | Digest(_) | Tunnel { opens: false } => {
                    Purpose::Read
                }
                CatchUp(_) | Leadership | LeaseTimes | LeaseLink | Tunnel { opens: true } => {
                    Purpose::Change
                }
            },
        }
    }
}
