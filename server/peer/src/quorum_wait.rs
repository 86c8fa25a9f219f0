//! Explains why a starting member has no leader. Its log and `/readyz` both have this text.

use super::peers::Peers;
use super::remote::Remote;
use rusd_doctor::facts::PeerFault;
use rusd_messages::MemberId;

impl Peers {
    /// Says which peers this member has no connection to, and why. A member on a copy also says whom it needs.
    pub fn absent_voters(&self) -> String {
        let absent = self.connections_to_voters();
        match self.wait_as_copy() {
            Some((reason, remedy)) => format!("{reason}. Also, {absent}. {remedy}"),
            None => absent,
        }
    }

    /// The reason and the remedy, if this member abstains because its files are a copy.
    fn wait_as_copy(&self) -> Option<(String, String)> {
        let wait = (self.vetting().status.raft.vetted).read(|it| it.copy.clone())?;
        let published = self.shared().published.load();
        let names = |ids: &[MemberId], separator: &str| {
            let name = |id: &MemberId| {
                let mut members = published.members.iter();
                let member = members.find(|it| it.id == id.0 && !it.name.is_empty());
                member.map_or_else(|| id.to_string(), |it| it.name.clone())
            };
            let mut names = Vec::from_iter(ids.iter().map(name));
            names.sort();
            names.join(separator)
        };
        let rule = match (&wait.unreported[..], &wait.newest[..]) {
            ([], []) => return None,
            ([], newest) => format!(
                "votes only for a log as new as that of {}",
                names(newest, " or ")
            ),
            (unreported, _) => format!(
                "does not vote until it has heard from {}",
                names(unreported, " and ")
            ),
        };
        let remedy = format!(
            "Start the other voters. If they run etcd or rusd 2.0.0 and have a leader, restart that leader. If their \
             data is lost for good, restart this member with --vote-from-copy={}, which can lose the writes since the \
             copy. If no quorum is left, start the member with the newest log with --force-new-cluster",
            wait.id
        );
        Some((
            format!("this member's files are a copy, so it {rule}"),
            remedy,
        ))
    }

    fn connections_to_voters(&self) -> String {
        let published = self.shared().published.load();
        let voters = || published.members.iter().filter(|it| !it.is_learner);
        if voters().next().is_none() {
            return self.awaited_call();
        }
        let absent = voters().filter_map(|member| {
            let id = MemberId(member.id);
            let cause = self.cause_of_absence(&*self.remote(id)?)?;
            let name = match member.name.as_str() {
                "" => id.to_string(),
                name => name.to_owned(),
            };
            let urls = member.peer_ur_ls.join(",");
            Some(format!("{name} at {urls} ({cause})"))
        });
        let (mut absent, count) = (Vec::from_iter(absent), voters().count());
        absent.sort();
        let needed = format!("a leader needs {} of {count} voters", count / 2 + 1);
        match absent.is_empty() {
            true => format!("{needed}, and all are connected"),
            false => format!(
                "{needed}, and there is no connection to {}",
                absent.join(", ")
            ),
        }
    }

    /// A member that has just been added has no state. It dials only the members that have called it.
    fn awaited_call(&self) -> String {
        let (remotes, urls) = (self.remotes(), self.shared().own_urls());
        if remotes.is_empty() {
            return format!(
                "this member is new, and no member has dialed it. Its peers must be able to dial its peer URL, \
                 {urls}: check DNS, the firewall and its certificate"
            );
        }
        let absent = remotes.iter().filter_map(|it| {
            let (url, cause) = (it.url()?, self.cause_of_absence(it)?);
            Some(format!(" It cannot dial {} at {url} ({cause}).", it.id))
        });
        format!(
            "this member is new, and has not heard from a leader, which must be able to dial its peer URL, {urls}.{}",
            String::from_iter(absent)
        )
    }

    fn cause_of_absence(&self, remote: &Remote) -> Option<String> {
        Some(match remote.fault() {
            Some(PeerFault::Forked) => "the history has forked".to_owned(),
            Some(PeerFault::Failed(error)) => error,
            _ if self.shared().connections.get(remote.id).is_some() => return None,
            _ => (remote.last_failure()).unwrap_or_else(|| "no response".to_owned()),
        })
    }
}
