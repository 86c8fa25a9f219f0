//! What a partition may hold after a crash.
//!
//! Writers run side by side on interleaved keys of their own, so each knows the order of its batches. Of each, a
//! prefix must be left that has all that was acknowledged as durable and nothing that was not yet issued.

use std::collections::BTreeMap;
use std::rc::Rc;
use store::block::simulated::Moment;
use store::{Batch, Error, Snapshot};

pub const WRITERS: usize = 2;

pub type Records = BTreeMap<Rc<[u8]>, Rc<[u8]>>;
pub type Contents = [Records; WRITERS];

#[derive(Debug)]
pub enum Violation {
    /// A prefix, but without something that was acknowledged.
    Lost,
    /// A state that never was.
    Invented,
    /// The newest generation was found damaged.
    FellBack,
    Failed(Error),
}

impl From<Error> for Violation {
    fn from(error: Error) -> Self {
        Self::Failed(error)
    }
}

/// The last byte of a key names its writer.
pub async fn contents(snapshot: &Snapshot) -> Result<Contents, Error> {
    let (mut contents, mut scan) = (Contents::default(), snapshot.scan(b"", None).await?);
    while scan.advance().await? {
        let writer = usize::from(*scan.key().last().unwrap());
        assert!(
            contents[writer]
                .insert(scan.key().into(), scan.value().into())
                .is_none()
        );
    }
    Ok(contents)
}

#[derive(Clone, Default)]
struct Version {
    records: Records,
    issued: Moment,
    durable: Option<Moment>,
}

/// The states of one writer's keys.
#[derive(Clone)]
pub struct Journal(Vec<Version>);

impl Default for Journal {
    fn default() -> Self {
        Self(vec![Version::default()])
    }
}

impl Journal {
    pub fn latest(&self) -> &Records {
        &self.0.last().unwrap().records
    }

    pub fn issue(&mut self, batch: &Batch, now: Moment) {
        let mut records = self.latest().clone();
        for (key, value) in batch.iter() {
            match value {
                Some(value) => records.insert(key.into(), value.into()),
                None => records.remove(key),
            };
        }
        self.0.push(Version {
            records,
            issued: now,
            durable: None,
        });
    }

    pub fn acknowledge(&mut self, now: Moment) {
        self.0.last_mut().unwrap().durable.get_or_insert(now);
    }

    /// What an opening has shown must stay, and what it has not shown must never come back.
    pub fn recovered(&mut self, records: Records, now: Moment) {
        self.0.push(Version {
            records,
            issued: now,
            durable: Some(now),
        });
    }

    pub fn judge(&self, found: &Records, moment: Moment) -> Result<(), Violation> {
        match self
            .0
            .iter()
            .rposition(|version| version.issued <= moment && version.records == *found)
        {
            None => Err(Violation::Invented),
            Some(at) if at < self.floor(moment) => Err(Violation::Lost),
            Some(_) => Ok(()),
        }
    }

    /// Makes `moment` the beginning of time: what came after it has not happened.
    pub fn rewind(&mut self, moment: Moment) {
        self.0.retain(|version| version.issued <= moment);
        for version in &mut self.0 {
            version.issued = 0;
            version.durable = version.durable.filter(|at| *at <= moment).map(|_| 0);
        }
    }

    fn floor(&self, moment: Moment) -> usize {
        self.0
            .iter()
            .rposition(|version| version.durable.is_some_and(|at| at <= moment))
            .unwrap_or(0)
    }
}
