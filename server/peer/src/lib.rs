//! Speaks etcd's peer protocol over HTTP/1.1. No other crate knows that protocol.
//!
//! Of `server`, it may use `api`, `disk`, `net`, `process` and `settings`.
//!
//! ```text
//!                     outbox                                              Step
//!   Raft --messages--> queue of each member --> stream ~~~~~~> remote ----------> Raft
//!                                                 ^ asked for by GET /raft/stream/...
//! ```
//!
//! | file | holds |
//! |---|---|
//! | `server`, `routes`, `responses` | the peer port: what others ask |
//! | `access`, `refusals` | runs the judge of callers, and words its verdicts |
//! | `credential`, `listing` | the keys, and the members that others list |
//! | `remote` | one other member: its streams are dialled, and dialled again |
//! | `peers`, `shared` | the members to dial, and what their connections share |
//! | `handshake`, `hello` | the headers with which members describe themselves |
//! | `rivals` | the members of a second cluster in this one's place |
//! | `vetting`, `trust` | the reports from which Raft tells copies and forks; the polls of former peers |
//! | `quorum_wait` | why a starting member has no leader |
//! | `stream`, `messages`, `appends`, `frame` | what the streams carry, and how it is written |
//! | `compression` | the entries that a stream carries compressed |
//! | `dial` | connections |
//! | `events` | the log lines about peers and the membership that scripts wait for |
//! | `snapshot` | the whole state, for a member that is too far behind |
//! | `comparison` | the hashes for the corruption checks |
//! | `join`, `neighbours` | a member without data looks for its cluster, and whether it fits in |
//! | `early_port` | the questions of the start gate, and the peer port before the member runs |
//! | `survey` | the apply mode and version that a new member takes over |
//! | `mixed`, `visit` | the comparison with etcd members; a client session with one of them |
//! | `diagnosis`, `trial_dials` | the facts of all members, and whether new connections work, for `doctor` |
//! | `archives` | the backup archives that the members have had |
//! | `tunnels` | the connections on which a member relays its clients' calls |
//! | `greeting` | the reports of `--auto-membership` |
//! | `leadership`, `lease_times` | the notices of `--leader-priority`; the times of leases after a handover |
//! | `lease_batches` | a follower's renewals and TTL queries, on one connection to the leader |
//! | `questions`, `answers` | what only the leader can answer: asked of it, and answered by it |

#![forbid(unsafe_code)]

mod access;
mod answers;
mod appends;
mod archives;
mod batch;
mod comparison;
mod compression;
pub mod credential;
mod diagnosis;
mod dial;
mod early_port;
mod events;
mod frame;
mod greeting;
mod handshake;
mod hello;
mod join;
mod leadership;
mod lease_batches;
mod lease_times;
mod listing;
mod messages;
mod metrics;
pub mod mixed;
mod neighbours;
mod peers;
mod questions;
mod quorum_wait;
mod redial;
mod refusals;
mod remote;
mod responses;
mod rivals;
mod routes;
mod server;
mod shared;
pub mod snapshot;
mod stream;
mod survey;
#[cfg(test)]
mod tests;
mod trial_dials;
mod trust;
mod tunnels;
mod vetting;
mod visit;

pub use access::refuse_browser;
pub use archives::Archives;
pub use comparison::{Differs, check as check_data};
pub use early_port::{EarlyPort, Standing};
pub use frame::Frame;
pub use greeting::{Greeted, Greeter, not_started};
pub use handshake::Identity;
pub use join::JoinError;
pub use join::{Found, join};
pub use leadership::send_notices;
pub use lease_times::LeaseTimesLink;
pub use listing::Listing;
pub use neighbours::{Misfit, Newcomer};
pub use peers::{PeerLinks, Peers};
pub use questions::ask_leader;
pub use responses::PeerBody;
pub use rivals::Callers;
pub use server::Arrival;
pub use server::PeerServer;
pub use shared::Shared;
pub use stream::{Incoming, Kind};
pub use survey::Survey;
pub use trust::poll_former_peers;
pub use tunnels::{Tunnels, Upgrading};
pub use vetting::{Background, Vetting};
