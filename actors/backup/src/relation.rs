//! Decides from the evidence which timeline is this member's. Neither time nor silence is evidence.

/// What the member's data is to one timeline.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Bond {
    /// It has the timeline's newest write, and its log can continue it.
    Same,
    /// It has the newest write, but its log no longer has the next entry.
    Truncated,
    /// It has the newest write, but the timeline is sealed or has lost its claim.
    Closed,
    /// It shares a past with the timeline, and has another log since: it is restored, forced or a copy.
    Ancestor,
    /// The member has not applied that far, and cannot tell yet.
    Behind,
    /// The member cannot tell any more.
    Unknown,
    /// It is other data.
    Other,
}

/// What the member's data is to the archive.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Relation {
    /// It may continue the surveyed timeline.
    Own,
    /// It cannot tell yet.
    Behind,
    /// It may start a timeline, unless another member continues the surveyed one.
    Gap,
    /// It may start a timeline.
    Successor,
    /// It cannot show that it has the newest write.
    Unproven,
    /// The archive has only other data.
    Foreign,
    /// The archive is empty or has begun anew, and the member has had one at this URL.
    Vanished,
    /// The archive is empty, and too few peers have said whether they have had one at this URL.
    Unconfirmed,
}

/// Takes the timelines from the newest to the oldest, until one decides.
#[derive(Default)]
pub(crate) struct Search {
    /// A later timeline that another member of this cluster may have started. While there is one, a new timeline
    /// could fork the cluster's own backup.
    doubt: Option<(u32, Relation)>,
}

/// What the search knows about a timeline, besides the bond.
pub(crate) struct Candidate {
    pub number: u32,
    pub has_data: bool,
    pub is_open: bool,
    /// Whether the member has recorded a part of it as its own.
    pub is_recorded: bool,
    pub has_peers: bool,
}

impl Search {
    pub fn visit(&mut self, timeline: &Candidate, bond: Bond) -> Option<(u32, Relation)> {
        let this = |relation| Some((timeline.number, relation));
        let doubt = match bond {
            Bond::Same if timeline.is_open => return this(Relation::Own),
            Bond::Truncated if timeline.is_open => return this(Relation::Gap),
            Bond::Same => {
                return self
                    .doubt
                    .filter(|it| it.1 == Relation::Behind)
                    .or(this(Relation::Own));
            }
            Bond::Truncated => return self.doubt.or(this(Relation::Gap)),
            Bond::Closed | Bond::Ancestor => return self.doubt.or(this(Relation::Successor)),
            Bond::Behind if timeline.is_recorded => return this(Relation::Behind),
            Bond::Unknown if timeline.is_recorded => {
                return self.doubt.or(this(Relation::Unproven));
            }
            Bond::Behind => this(Relation::Behind),
            Bond::Unknown if timeline.has_peers && timeline.has_data && timeline.is_open => {
                this(Relation::Unproven)
            }
            Bond::Unknown | Bond::Other => None,
        };
        self.doubt = self.doubt.or(doubt);
        None
    }

    /// The result if no timeline has decided.
    pub fn end(self) -> Option<(u32, Relation)> {
        self.doubt
    }
}
