//! Creates this member's data, and sets it aside.

use super::Membership;
use super::cluster::record_of;
use crate::node::backup::restore;
use crate::node::start_gate::Refused;
use crate::node::{Parts, threads};
use rusd_autopilot::{Listing, Member, Notes, Owner, Proposal, Source};
use rusd_disk::membership::Result;
use rusd_members::start_gate::Verdict;
use rusd_messages::{ClusterId, MemberId};
use rusd_peer::Survey;
use rusd_proto::etcdserverpb as pb;
use rusd_raft::{Bootstrap, Identity};
use rusd_settings::Urls;
use std::sync::Arc;

impl Membership {
    pub(super) async fn on_disk<T: Send + 'static>(
        self: &Arc<Self>,
        work: impl FnOnce(&Self) -> Result<T> + Send + 'static,
    ) -> std::result::Result<T, String> {
        let membership = self.clone();
        let done = threads::detached("membership-io", move || work(&membership)).await;
        done.map_err(|error| error.to_string())?
            .map_err(|error| error.to_string())
    }

    pub(super) async fn list_archive(self: Arc<Self>) -> Listing {
        self.on_disk(|it| restore::list(&it.config))
            .await
            .unwrap_or_else(Listing::Unreadable)
    }

    fn create(&self, owner: Owner, members: Vec<pb::Member>, survey: Survey) -> Result<()> {
        let identity = Identity {
            cluster: ClusterId(owner.cluster),
            member: MemberId(owner.member),
        };
        let start = Bootstrap { identity, members };
        self.files.create(
            owner,
            self.config.log.clone(),
            &start,
            survey.inheritance(self.config.log.compression),
        )
    }

    /// A bootstrap needs every member's record of its proposal. So the start gate also keeps the others from creating
    /// data.
    pub(super) async fn record(self: &Arc<Self>, notes: Notes) -> std::result::Result<(), String> {
        let proposal = notes.proposal.as_ref();
        if let Some(proposal) = proposal.filter(|_| notes.ticket != 0 && !notes.is_decided) {
            let surroundings = self.gate.surroundings(proposal.source == Source::Nothing);
            let passage = &mut *self.passage.lock().await;
            match self
                .gate
                .round(passage, &surroundings, &self.connector)
                .await
            {
                Verdict::Pass => {}
                Verdict::Pending | Verdict::List | Verdict::Join(_) => {
                    return Err("looking for an existing cluster".to_owned());
                }
                Verdict::Wait(evidence) => return Err(evidence.to_string()),
                Verdict::Exit(evidence) => {
                    let error = Refused(evidence).to_string();
                    self.stage
                        .send_modify(|it| it.end = Some(Err(error.clone())));
                    return Err(error);
                }
            }
        }
        self.on_disk(move |it| it.files.record(&notes)).await
    }

    pub(super) fn bootstrap(&self, owner: Owner, proposal: &Proposal) -> Result<()> {
        let members = proposal.members.iter().map(record_of).collect();
        let Source::Archive(point) = proposal.source else {
            return self.create(owner, members, Survey::default());
        };
        let restored = restore::together(&self.config, owner, members, point, &|| {
            self.files.mark(owner, false)
        });
        let claim_id = restored.map_err(|error| {
            let path = self.config.member.data_dir.join("membership");
            format!(
                "{error}. To give up this restore, stop all members and delete {}",
                path.display()
            )
        })?;
        claim_id.map(|id| self.claim_id.get_or_init(|| id));
        Ok(())
    }

    pub(super) async fn join(
        self: &Arc<Self>,
        owner: Owner,
        members: Vec<Member>,
    ) -> std::result::Result<(), String> {
        let others = members.iter().filter(|it| it.id != owner.member);
        let urls: Vec<Urls> = others
            .filter_map(|it| it.urls.join(",").parse().ok())
            .collect();
        let (parts, urls) = (
            Parts::of(self.config.clone()).node.bootstrap,
            Vec::from_iter(&urls),
        );
        let survey = parts.newcomer.survey(
            &self.connector,
            &urls,
            parts.is_version_given,
            self.ask_timeout(),
        );
        let survey = survey
            .await
            .map_err(|error| error.to_string())?
            .ok_or("no member tells its version")?;
        self.on_disk(move |it| it.create(owner, Vec::new(), survey))
            .await?;
        self.joined
            .get_or_init(|| members.iter().map(|it| record_of(it).into()).collect());
        Ok(())
    }

    /// The count comes first, so that a crash cannot skip a backoff.
    pub(super) fn set_aside(&self, notes: &Notes) -> Result<()> {
        if self.files.notes() != *notes {
            self.files.record(notes)?;
        }
        self.files.set_aside(self.owner())
    }
}
