//! The clients: what they ask, whom, and when.

pub mod logins;
pub mod registers;
mod requests;
mod streams;
mod watching;

use crate::clock::{Micros, ms};
use crate::host::Host;
use crate::member::Process;
use crate::member::api::{Ask, Read};
use crate::network::number;
use crate::planted::Planted;
use requests::Requests;
use rusd_messages::raft::Asker;
use rusd_messages::{MemberId, Term};
use std::collections::BTreeMap;
use streams::Streams;

/// The time between two actions, on average.
const PAUSE_MS: u64 = 70;

/// See the module.
#[derive(Default)]
pub struct Clients {
    requests: Requests,
    pub streams: Streams,
    /// The leader and the term in each member's last forwarded query.
    leaders: BTreeMap<MemberId, (MemberId, Term)>,
}

impl Clients {
    /// How long it is until they do the next thing: they come in bursts.
    pub fn pause_us(host: &mut Host) -> Micros {
        let burst = host.settings.burst_actions;
        let is_over = host.random.within(0..burst) == 0;
        host.random
            .within(0..ms(if is_over { 2 * PAUSE_MS * burst } else { 5 }))
    }

    /// They do something at the member whose turn it is.
    pub fn act(&mut self, process: &Process, host: &mut Host) {
        if logins::act(process, host) {
            return;
        }
        let ask = match host.random.within(0..100) {
            0..42 => {
                let request = self.requests.write(host);
                let is_on_keys = request.put.is_some()
                    || request.delete_range.is_some()
                    || request.txn.is_some();
                if is_on_keys && host.settings.only_registers {
                    return use_register(host);
                }
                Ask::Write(Box::new(request))
            }
            42..56 => return use_register(host),
            56..70 => Ask::Read(Read::Range(Requests::range(host))),
            70..86 => {
                let lease = self.requests.held_lease(host);
                Ask::Read(Read::KeepAlive(lease, self.forward(process, host)))
            }
            86..88 => {
                let lease = self.requests.lease(host);
                Ask::Read(Read::TimeToLive(lease, self.forward(process, host)))
            }
            88 => Ask::Hash,
            89 => Ask::Defragment,
            _ => return self.streams.act(process, host),
        };
        host.ask(ask, None);
    }

    /// A member passes a question on to whom it takes for the leader. Some come to a member that does not lead by then.
    /// The leader's answer is checked even if the follower would drop it.
    fn forward(&mut self, process: &Process, host: &mut Host) -> Option<Asker> {
        let (member, raft) = (process.identity.member, &process.status.raft);
        let now = (raft.leader()?, raft.term());
        let known = self.leaders.entry(member).or_insert(now);
        if !host.has(Planted::RenewalInFormerTerm) || host.random.percent(10) {
            *known = now;
        }
        let (leader, term) = *known;
        if !host.random.percent(60) || leader == member {
            return None;
        }
        host.member = number(leader);
        host.tally.count("lease queries forwarded");
        Some(Asker {
            member,
            process: process.identity.incarnation,
            term,
        })
    }
}

fn use_register(host: &mut Host) {
    if let Some((ask, place)) = host.registers.begin(host.now_us(), &mut host.random) {
        host.ask(ask, Some(place));
    }
}
