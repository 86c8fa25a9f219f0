//! `rusdctl resize N`: the first N names of the list become the intended members.

use super::leading::revised;
use super::{Autopilot, Listed, View, names};
use rusd_proto::quorum::{self, Condition};
use rusd_proto::rusdpb::{MembershipIntent, MembershipSeat};
use std::collections::BTreeSet;

/// The largest cluster.
const SIZE_MAX: usize = 31;
const NAME_BYTES_MAX: usize = 255;

/// Why the intent was not changed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Refusal {
    /// The request is wrong.
    Invalid(String),
    /// The same request may pass later.
    NotNow(String),
}

/// The voters that stay must be able to run the cluster.
fn check_kept(view: &View, wanted: &[String], stays: impl Fn(u64) -> bool) -> Result<(), Refusal> {
    let (kept, leaving): (Vec<_>, Vec<_>) = view.voters().partition(|it| stays(it.id));
    if kept.is_empty() {
        let (wanted, voters) = (wanted.join(", "), names(view.voters()));
        return Err(Refusal::Invalid(format!(
            "the list {wanted} keeps none of the voters {voters}: keep at least one"
        )));
    }
    let best = leaving.iter().map(|it| view.condition(it.id)).min();
    let rest = kept.iter().map(|it| view.condition(it.id));
    if quorum::may_remove(best.unwrap_or(Condition::Unreachable), rest) {
        return Ok(());
    }
    let remedies = kept.iter().filter_map(|it| match view.condition(it.id) {
        Condition::Fit => None,
        Condition::Unreachable => Some(format!("start {}", it.label())),
        fault => Some(format!("repair {}, which {}", it.label(), fault.describe())),
    });
    Err(Refusal::NotNow(format!(
        "the remaining members would have no quorum: {}",
        Vec::from_iter(remedies).join("; ")
    )))
}

impl Autopilot {
    /// The intended names, and the intent to commit if they are new. `view` must follow a linearizable read.
    pub fn resize(
        &self,
        view: &View,
        size: usize,
        given: &[String],
    ) -> Result<(Vec<String>, Option<MembershipIntent>), Refusal> {
        let wanted = self
            .first_names(view, size, given)
            .map_err(Refusal::Invalid)?;
        let intent = match (&view.intent, self.off(view)) {
            (Some(intent), None) => intent,
            _ if view.members.len() == size
                && wanted
                    .iter()
                    .all(|name| view.voters().any(|it| it.name == *name)) =>
            {
                return Ok((wanted, None));
            }
            (_, off) => {
                let off = off.unwrap_or_else(|| "the leader has yet to turn it on".to_owned());
                return Err(Refusal::NotNow(format!(
                    "automatic membership is off: {off}"
                )));
            }
        };
        let seat = |name: &String| {
            let held = intent
                .seats
                .iter()
                .find(|it| it.name == *name && !view.removed.contains(&it.member));
            let present = || {
                view.members
                    .iter()
                    .find(|it| it.name == *name)
                    .map_or(0, |it| it.id)
            };
            MembershipSeat {
                name: name.clone(),
                member: held.map_or_else(present, |it| it.member),
                is_new: held.map_or_else(|| present() == 0, |it| it.is_new),
            }
        };
        let seats: Vec<MembershipSeat> = wanted.iter().map(seat).collect();
        let stays = |id: u64| seats.iter().any(|it| it.member == id);
        if seats == intent.seats
            && view
                .members
                .iter()
                .all(|it| stays(it.id) || view.is_leaving(it.id))
        {
            return Ok((wanted, None));
        }
        check_kept(view, &wanted, stays)?;
        let next = revised(view, intent, |next| {
            for id in intent
                .seats
                .iter()
                .map(|it| it.member)
                .chain(view.members.iter().map(|it| it.id))
            {
                if !next.leaving.contains(&id) {
                    next.leaving.push(id);
                }
            }
            next.leaving.retain(|id| !stays(*id));
            next.seats.clone_from(&seats);
        });
        Ok((wanted, Some(next)))
    }

    /// Without `given`, all known lists that are long enough must agree.
    fn first_names(
        &self,
        view: &View,
        size: usize,
        given: &[String],
    ) -> Result<Vec<String>, String> {
        if !(1..=SIZE_MAX).contains(&size) {
            return Err(format!(
                "the size is {size}: choose one from 1 to {SIZE_MAX}"
            ));
        }
        if !given.is_empty() {
            let mut seen = BTreeSet::new();
            if let Some(bad) = given
                .iter()
                .find(|it| it.is_empty() || it.len() > NAME_BYTES_MAX || !seen.insert(*it))
            {
                return Err(format!(
                    "--members has the name {bad:?}, which is empty, too long or repeated"
                ));
            }
            let short = || format!("--members has {} names: give at least {size}", given.len());
            return given.get(..size).map(<[_]>::to_vec).ok_or_else(short);
        }
        let first =
            |list: &Vec<Listed>| Some(list.get(..size)?.iter().map(|it| it.name.clone()).collect());
        let others = self
            .peers
            .claims()
            .filter(|it| it.cluster_token == self.config.cluster_token);
        let mut lists: BTreeSet<Vec<String>> = others
            .map(|it| &it.list)
            .chain([&self.config.list])
            .filter_map(first)
            .collect();
        match (lists.pop_first(), lists.pop_first()) {
            (Some(list), None) => Ok(list),
            (Some(one), Some(other)) => Err(format!(
                "the members' --initial-cluster lists differ ({} and {}): name the members with --members",
                one.join(","),
                other.join(",")
            )),
            (None, _) => view.intended().get(..size).map(<[_]>::to_vec).ok_or_else(|| {
                format!(
                    "--initial-cluster of {} has {} members, not {size}: start the new members with the longer list \
                     first, or name them with --members",
                    self.config.own.name,
                    self.config.list.len()
                )
            }),
        }
    }
}
