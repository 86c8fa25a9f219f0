//! The pure core that decides whether a member may begin a cluster.
//!
//! It applies to a member without data that would bootstrap, and to restored data at its first start. The shell asks
//! the [contacts](StartGate::contacts), reports their answers, and repeats that until the verdict is final.
//! `evidence` has the table of what each finding leads to.

mod evidence;
#[cfg(test)]
mod tests;

pub use evidence::{Evidence, Verdict};

use rusd_messages::start_gate::{Answer, CALLERS_MAX, Running};
use rusd_messages::{ClusterId, MemberId};
use std::collections::BTreeMap;

/// The member at the gate.
#[derive(Clone, Debug, Default)]
pub struct Candidate {
    /// The IDs that it would have. None with `--auto-membership`, which draws them later.
    pub ids: Option<(ClusterId, MemberId)>,
    /// None if it has no data.
    pub restored: Option<Restored>,
    /// Whether it would be the only member.
    pub is_sole: bool,
    /// The peer URLs of each other member that its flags or its data list, joined by commas.
    pub listed: Vec<String>,
    /// For how long a sole member listens for the members of an existing cluster.
    pub listen_ms: u64,
}

/// Restored data that no member has started on.
#[derive(Clone, Debug, Default)]
pub struct Restored {
    /// Never 0.
    pub fingerprint: u64,
    /// The restored members, if the flags list other members and this one's name and URLs are not among those.
    pub foreign_members: Option<String>,
}

/// What lies around an empty data directory.
#[derive(Clone, Debug, Default)]
pub struct Surroundings {
    /// `--data-dir`. All paths are quoted for a shell.
    pub data_dir: String,
    /// The parent or child directory that has the data of a stopped rusd.
    pub stopped_rusd: Option<String>,
    /// Whether `--adopt-etcd-data` is set.
    pub adopts: bool,
    /// The parent, child or sibling that has the data of a stopped etcd.
    pub stopped_etcd: Option<String>,
    /// The archive of `--backup-url`.
    pub archive: Archive,
}

/// What is known of an archive.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Archive {
    /// There is none, or it has no backup.
    #[default]
    Empty,
    /// It has not been listed for this verdict.
    Unlisted,
    /// It has a backup.
    Backup,
    /// Its listing has failed with this error.
    Unreadable(String),
}

#[derive(Debug, Default)]
struct Contact {
    is_listed: bool,
    /// The cluster in whose name it has called.
    calls_for: Option<ClusterId>,
    /// None before it is asked.
    answer: Option<Answer>,
    /// Whether it has not answered the last question. `answer` may then be an earlier one.
    is_silent: bool,
}

/// See the module.
#[derive(Debug)]
pub struct StartGate {
    candidate: Candidate,
    contacts: BTreeMap<String, Contact>,
}

impl StartGate {
    /// Nobody has been asked yet.
    pub fn new(candidate: Candidate) -> Self {
        let listed = |urls: &String| {
            let contact = Contact {
                is_listed: true,
                ..Contact::default()
            };
            (urls.clone(), contact)
        };
        Self {
            contacts: candidate.listed.iter().map(listed).collect(),
            candidate,
        }
    }

    /// The peer URLs of each process that must be asked.
    pub fn contacts(&self) -> impl Iterator<Item = &str> {
        self.contacts.keys().map(String::as_str)
    }

    /// A member of `cluster` with these peer URLs has sent a request that was meant for a member at this place.
    pub fn called(&mut self, urls: &str, cluster: ClusterId) {
        let is_full = self.contacts.len() >= self.candidate.listed.len() + CALLERS_MAX;
        if is_full && !self.contacts.contains_key(urls) {
            return;
        }
        let contact = self.contacts.entry(urls.to_owned()).or_default();
        contact.calls_for = Some(cluster);
        contact.answer.take_if(|it| *it == Answer::Empty);
    }

    /// Takes an answer. For an empty member, silence does not undo an answer that has shown data.
    pub fn answered(&mut self, urls: &str, answer: Answer) {
        let Some(contact) = self.contacts.get_mut(urls) else {
            return;
        };
        let is_empty = self.candidate.restored.is_none();
        contact.is_silent = answer == Answer::Silent;
        if answer == Answer::Empty {
            contact.calls_for = None;
        }
        if answer != Answer::Silent || !is_empty || !contact.answer.is_some_and(Answer::shows_data)
        {
            contact.answer = Some(answer);
        }
    }

    /// Whether the verdict depends on a leader of this cluster.
    pub fn needs_leader(&self, running: &Running) -> bool {
        self.candidate.restored.is_some() && running.is_established && !self.is_own(running)
    }

    /// The verdict of the first row of the table that has evidence. The peer port has been open for `open_ms`.
    pub fn verdict(&self, surroundings: &Surroundings, open_ms: u64) -> Verdict {
        let candidate = &self.candidate;
        let of_contacts = (self.contacts.iter()).filter_map(|(urls, it)| self.of_contact(urls, it));
        let local = match &candidate.restored {
            Some(restored) => restored.foreign_members.clone().map(Evidence::NotRestored),
            None => of_surroundings(surroundings),
        };
        let listens = candidate.is_sole && open_ms < candidate.listen_ms;
        let listening = listens.then_some(Evidence::Listening);
        let first = of_contacts.chain(local).chain(listening).min();
        first.map_or(Verdict::Pass, Evidence::verdict)
    }

    /// Whether the candidate is to be a member of this cluster, and has not been one yet.
    fn is_own(&self, running: &Running) -> bool {
        let own = self.candidate.restored.as_ref().map(|it| it.fingerprint);
        !self.candidate.is_sole
            && !running.knows_candidate
            && self.candidate.ids.is_some_and(|it| it.0 == running.cluster)
            && own.is_none_or(|it| [0, it].contains(&running.fingerprint))
    }

    fn of_contact(&self, urls: &str, contact: &Contact) -> Option<Evidence> {
        match (contact.answer, &self.candidate.restored) {
            (None, _) if contact.is_listed => Some(Evidence::ListedUnasked),
            (None, _) => Some(Evidence::CallerUnasked),
            (Some(Answer::Running(it)), None)
                if contact.is_silent && it.knows_candidate && !contact.is_listed =>
            {
                Some(Evidence::ClaimedBySilent(urls.to_owned(), it.cluster))
            }
            (Some(answer), None) => self.for_empty(urls.to_owned(), contact, answer),
            (Some(answer), Some(_)) => self.for_restored(urls.to_owned(), contact, answer),
        }
    }

    fn for_empty(&self, urls: String, contact: &Contact, answer: Answer) -> Option<Evidence> {
        match answer {
            Answer::Running(it) if it.knows_candidate && contact.is_listed => {
                self.candidate.ids.map(|ids| Evidence::Voted(ids.1))
            }
            Answer::Running(it) if it.knows_candidate => Some(Evidence::Claimed(urls, it.cluster)),
            Answer::Running(it) if self.is_own(&it) && it.fingerprint != 0 => {
                Some(Evidence::OwnRestoredCluster(urls))
            }
            Answer::Running(it) if self.is_own(&it) && it.is_established => {
                Some(Evidence::OwnCluster)
            }
            Answer::Running(it) if answer.shows_data() => {
                Some(Evidence::OtherData(urls, it.cluster))
            }
            Answer::Opening | Answer::Restored(..) => Some(Evidence::Opening(urls)),
            Answer::Silent => {
                // Another member of the new cluster may call before its own name resolves.
                let is_foreign = |cluster: &ClusterId| {
                    !self.is_own(&Running {
                        cluster: *cluster,
                        ..Running::default()
                    })
                };
                let cluster = contact.calls_for.filter(is_foreign)?;
                Some(Evidence::SilentCaller(urls, cluster))
            }
            Answer::Running(_) | Answer::Empty => None,
        }
    }

    fn for_restored(&self, urls: String, contact: &Contact, answer: Answer) -> Option<Evidence> {
        let it = match answer {
            Answer::Running(it) => it,
            Answer::Restored(cluster, fingerprint) => Running {
                cluster,
                fingerprint,
                ..Running::default()
            },
            Answer::Silent | Answer::Empty | Answer::Opening => return None,
        };
        if self.is_own(&it) {
            it.is_established.then_some(Evidence::OwnCluster)
        } else if it.is_established {
            // The flags of a clone may still list production. But a restored cluster may be the other half of one
            // recovery that was made with the wrong flags.
            let is_related =
                it.lists_candidate || contact.calls_for.is_some() || it.fingerprint != 0;
            let has_same_id = self.candidate.ids.is_some_and(|ids| ids.0 == it.cluster);
            match it.has_leader {
                true if is_related || has_same_id => Some(Evidence::OtherLeader(urls, it.cluster)),
                _ => has_same_id.then_some(Evidence::OldMember(urls)),
            }
        } else if it.fingerprint == 0 {
            None
        } else if self.candidate.ids.is_some_and(|ids| ids.0 == it.cluster) {
            Some(Evidence::OtherRestoredData(urls))
        } else {
            Some(Evidence::OtherRestoredCluster(urls, it.cluster))
        }
    }
}

fn of_surroundings(found: &Surroundings) -> Option<Evidence> {
    let data_dir = found.data_dir.clone();
    if let Some(other) = found.stopped_rusd.clone() {
        return Some(Evidence::DataNearby(data_dir, other));
    }
    if found.adopts {
        return Some(Evidence::NothingToAdopt(
            data_dir,
            found.stopped_etcd.clone(),
        ));
    }
    match &found.archive {
        Archive::Empty => None,
        Archive::Backup => Some(Evidence::Backup(data_dir)),
        Archive::Unreadable(error) => Some(Evidence::ArchiveUnreadable(error.clone())),
        Archive::Unlisted => Some(Evidence::Unlisted),
    }
}
