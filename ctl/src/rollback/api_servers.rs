//! Refuses or stops a rollback while a Kubernetes API server uses the prefix. Each one renews its leases every 10 s.
//!
//! A *root* is the `--etcd-prefix` of an API server, with a trailing slash.

use super::file::Entry;
use crate::cluster::Cluster;
use crate::recovery::kubernetes;
use crate::scan::Scan;
use crate::{Result, text};
use bytes::Bytes;
use rusd_proto::mvccpb::KeyValue;
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

pub const OVERRIDE: &str = "allow-running-api-servers";
/// The directory of each kind of lease, and the start of its name. Before 1.26, Kubernetes has only the second.
const LEASES: [(&[u8], &[u8]); 2] = [
    (b"leases/kube-system/", b"apiserver-"),
    (b"masterleases/", b""),
];
const QUIET_PERIOD: Duration = Duration::from_secs(15);
/// After the deletion of its root, an API server cannot write a lease until it has created its namespaces again.
/// It checks those once a minute.
const QUIET_PERIOD_AFTER_DELETION: Duration = Duration::from_secs(75);
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The least time between two checks while keys are written.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
const RUNNING: &str = "a Kubernetes API server is running";

pub(super) fn is_running(error: &str) -> bool {
    error.starts_with(RUNNING)
}

/// The root, if this is the key of a lease.
fn lease_root(key: &[u8]) -> Option<&[u8]> {
    let directory = kubernetes::directory(key);
    LEASES.iter().find_map(|&(suffix, name)| {
        directory
            .strip_suffix(suffix)
            .filter(|_| key[directory.len()..].starts_with(name))
    })
}

/// The first lease of a root that passes the test.
fn find_lease(
    cluster: &mut Cluster,
    root: &[u8],
    test: impl Fn(&KeyValue) -> bool,
) -> Result<Option<KeyValue>> {
    for (directory, name) in LEASES {
        let mut leases = Scan::new(&[root, directory, name].concat().into(), 0);
        while let Some(lease) = leases.next(cluster)? {
            if test(&lease) {
                return Ok(Some(lease));
            }
        }
    }
    Ok(None)
}

fn has_lease(cluster: &mut Cluster, root: &[u8]) -> Result<bool> {
    Ok(find_lease(cluster, root, |_| true)?.is_some())
}

fn unknown(error: String) -> String {
    format!("it is unknown whether an API server runs: {error}. If none does, give --{OVERRIDE}")
}

pub struct Guard {
    prefix: Bytes,
    /// The cluster's revision when the quiet period started.
    revision: i64,
    started: Instant,
    checked: Instant,
    roots: BTreeSet<Vec<u8>>,
    /// The leases that this rollback has written, with their values.
    restored: BTreeMap<Bytes, Bytes>,
    /// Whether the plan changes a webhook configuration or an admission policy.
    pub(super) changes_admission: bool,
}

impl Guard {
    /// The quiet period runs while the plan is made.
    pub fn new(prefix: &Bytes, current_revision: i64) -> Self {
        Self {
            prefix: prefix.clone(),
            revision: current_revision,
            started: Instant::now(),
            checked: Instant::now(),
            roots: BTreeSet::new(),
            restored: BTreeMap::new(),
            changes_admission: false,
        }
    }

    /// Takes each entry of the plan. That finds the roots inside the prefix, even if their leases were deleted.
    pub fn observe(&mut self, entry: &Entry) {
        self.roots.extend(lease_root(&entry.key).map(Vec::from));
        self.changes_admission |=
            entry.changes() && kubernetes::admission_root(&entry.key).is_some();
    }

    /// Takes each change before it is written.
    pub(super) fn note_write(&mut self, entry: &Entry) {
        if let (Some(_), Some(value)) = (lease_root(&entry.key), &entry.after) {
            self.restored.insert(entry.key.clone(), value.clone());
        }
        // A server that has been blocked since its start has no lease that shows its root.
        let root = kubernetes::admission_root(&entry.key).filter(|it| it.starts_with(&self.prefix));
        self.roots.extend(root.map(Vec::from));
    }

    /// Adds the nearest root that contains the prefix. One further out belongs to another tenant.
    fn find_outer_root(&mut self, cluster: &mut Cluster, has_objects: bool) -> Result<()> {
        let needs_root = has_objects && self.roots.is_empty();
        let parents = (1..=self.prefix.len()).rev().map(|end| &self.prefix[..end]);
        let parents = parents.filter(|it| it.ends_with(b"/"));
        for root in parents.clone() {
            match has_lease(cluster, root) {
                Ok(false) if !self.roots.contains(root) => {}
                Ok(_) => {
                    self.roots.insert(root.to_vec());
                    return Ok(());
                }
                Err(error) if error.contains("permission denied") && !needs_root => {}
                Err(error) => return Err(unknown(error)),
            }
        }
        if needs_root {
            eprintln!(
                "Warning: no API server has a lease here. One that keeps no lease is not detected. \
                 With --etcd-servers-overrides, its lease may be in another cluster: roll each cluster back to the \
                 same time before you start the control plane. One with only Events needs no rollback."
            );
            self.roots.extend(parents.map(Vec::from));
        }
        Ok(())
    }

    /// Waits for the end of the quiet period, unless there is no sign of Kubernetes.
    pub fn wait(&mut self, cluster: &mut Cluster, has_objects: bool) -> Result<()> {
        let mut period = QUIET_PERIOD;
        for root in &self.roots {
            if !has_lease(cluster, root).map_err(unknown)? {
                period = QUIET_PERIOD_AFTER_DELETION;
            }
        }
        self.find_outer_root(cluster, has_objects)?;
        if self.roots.is_empty() {
            return Ok(());
        }
        eprintln!(
            "Checking for {} s that no API server runs",
            period.as_secs()
        );
        self.watch(cluster, self.started + period)
    }

    /// Gives a server that a webhook or a policy has blocked the time to renew its lease.
    pub(super) fn wait_after_admission(&mut self, cluster: &mut Cluster) -> Result<()> {
        eprintln!(
            "Webhooks or admission policies have changed. Checking for {} s more that no API server runs",
            QUIET_PERIOD.as_secs()
        );
        self.watch(cluster, Instant::now() + QUIET_PERIOD)
    }

    fn watch(&mut self, cluster: &mut Cluster, end: Instant) -> Result<()> {
        while Instant::now() < end {
            self.check(cluster)?;
            std::thread::sleep(POLL_INTERVAL);
        }
        self.check(cluster)
    }

    pub(super) fn check_if_due(&mut self, cluster: &mut Cluster) -> Result<()> {
        match self.checked.elapsed() >= CHECK_INTERVAL {
            true => self.check(cluster),
            false => Ok(()),
        }
    }

    /// Fails if another client has written a lease since the start.
    pub fn check(&mut self, cluster: &mut Cluster) -> Result<()> {
        let is_own = |it: &KeyValue| it.lease == 0 && self.restored.get(&it.key) == Some(&it.value);
        let is_renewed = |it: &KeyValue| it.mod_revision > self.revision && !is_own(it);
        for root in &self.roots {
            if let Some(lease) = find_lease(cluster, root, is_renewed).map_err(unknown)? {
                return Err(format!(
                    "{RUNNING}: it has just renewed {}. Controllers would act on each intermediate state, \
                     and can delete volumes. Stop this tenant's control plane, or give --{OVERRIDE}",
                    text::key_text(&lease.key)
                ));
            }
        }
        self.checked = Instant::now();
        Ok(())
    }
}
