//! The plan and its outcome, as text and as JSON. It keeps the names of the changed keys, and no value.

use super::compare::Comparison;
use super::exported::Revisions;
use super::file::{Entry, Header, OF_EXPORT};
use crate::recovery::kubernetes;
use crate::text;
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};

#[derive(Clone, Copy, Default, Serialize)]
struct Counts {
    create: usize,
    change: usize,
    delete: usize,
}

impl Counts {
    /// Counts a change, and returns the name of its action.
    fn add(&mut self, entry: &Entry) -> &'static str {
        let (count, action) = match (&entry.before, &entry.after) {
            (None, _) => (&mut self.create, "create"),
            (_, None) => (&mut self.delete, "delete"),
            _ => (&mut self.change, "change"),
        };
        *count += 1;
        action
    }
}

#[derive(Serialize)]
struct Step {
    key: String,
    action: &'static str,
}

#[derive(Default, Serialize)]
pub struct Report {
    prefix: String,
    /// The revision whose state is restored, or [`OF_EXPORT`].
    revision: i64,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub export: Option<Revisions>,
    #[serde(flatten)]
    total: Counts,
    equal: usize,
    leased: usize,
    /// By kind, and then by namespace.
    kubernetes: BTreeMap<String, BTreeMap<String, Counts>>,
    encryption_keys: BTreeSet<String>,
    /// A kubelet registers its Node only when it starts.
    deleted_nodes: Vec<String>,
    keys: Vec<Step>,
    pub file: Option<String>,
    pub comparison: Option<Comparison>,
    /// The directory of the last change, and its kind and namespace. Decoding each value would dominate the CPU time.
    #[serde(skip)]
    directory: Vec<u8>,
    #[serde(skip)]
    group: Option<(String, String)>,
}

impl Report {
    pub fn new(header: &Header) -> Self {
        Self {
            prefix: text::key_text(&header.prefix),
            revision: header.after_revision,
            ..Self::default()
        }
    }

    pub fn add(&mut self, entry: &Entry) {
        let Some(value) = entry.after.as_ref().or(entry.before.as_ref()) else {
            match entry.is_leased() {
                true => self.leased += 1,
                false => self.equal += 1,
            }
            return;
        };
        let (key, action) = (text::key_text(&entry.key), self.total.add(entry));
        self.keys.push(Step { key, action });
        let encryption_key = entry.after.as_deref().and_then(kubernetes::encryption_key);
        self.encryption_keys.extend(encryption_key);
        let directory = kubernetes::directory(&entry.key);
        if directory != self.directory {
            self.directory = directory.to_vec();
            self.group = kubernetes::kind_and_namespace(&entry.key, value);
        }
        if let Some((kind, namespace)) = self.group.clone() {
            if entry.after.is_none() {
                self.deleted_nodes
                    .extend(kubernetes::node_name(&entry.key, &kind));
            }
            let namespaces = self.kubernetes.entry(kind).or_default();
            namespaces.entry(namespace).or_default().add(entry);
        }
    }

    pub fn changes(&self) -> usize {
        self.keys.len()
    }

    /// Whether either state has a key.
    pub(super) fn has_keys(&self) -> bool {
        self.changes() + self.equal + self.leased > 0
    }

    pub fn has_kubernetes_objects(&self) -> bool {
        !self.kubernetes.is_empty()
    }

    /// The totals come last, where a long list does not push them off the screen.
    pub fn plan(&self) -> String {
        let line = |step: &Step| format!("{}  {}\n", step.action, step.key);
        let mut plan: String = self.keys.iter().map(line).collect();
        let mut rows = vec![["KIND", "NAMESPACE", "CREATE", "CHANGE", "DELETE"].map(String::from)];
        for (kind, namespaces) in &self.kubernetes {
            for (namespace, it) in namespaces {
                let [create, change, delete] =
                    [it.create, it.change, it.delete].map(|n| n.to_string());
                rows.push([kind.clone(), namespace.clone(), create, change, delete]);
            }
        }
        if self.has_kubernetes_objects() {
            plan += &format!("\n{}\n", text::table(&rows));
        }
        for key in &self.encryption_keys {
            plan += &format!(
                "The API servers will need the encryption key {}\n",
                text::printable(key)
            );
        }
        for node in &self.deleted_nodes {
            plan += &format!("The Node {node} will be deleted: restart its kubelet afterwards\n");
        }
        plan.extend(self.export.as_ref().map(Revisions::advice));
        let target = match self.revision {
            OF_EXPORT => "the export".into(),
            revision => format!("revision {revision}"),
        };
        let Self {
            prefix,
            total,
            equal,
            leased,
            ..
        } = self;
        plan + &format!(
            "{prefix} to {target}: {} to create, {} to change, {} to delete, {equal} equal, \
             {leased} skipped for a lease.\n",
            total.create, total.change, total.delete
        )
    }

    pub fn outcome(&self) -> String {
        let (prefix, planned) = (&self.prefix, self.changes());
        let (target, flag) = match self.revision {
            OF_EXPORT => ("the export".into(), "--from-export".into()),
            revision => (
                format!("its state at revision {revision}"),
                format!("--to-revision {revision}"),
            ),
        };
        let Some(comparison) = &self.comparison else {
            return match planned {
                0 => format!("Nothing was written. {prefix} already equals {target}.\n"),
                _ => "Nothing was written.\n".into(),
            };
        };
        let line = |key| format!("differs  {key}\n");
        let mut text: String = comparison.differing.iter().map(line).collect();
        let Comparison {
            revision,
            applied,
            leased,
            ..
        } = comparison;
        text += &format!(
            "{applied} of {planned} changes are in place. Not compared for a lease: {leased}.\n"
        );
        text + &match comparison.differing.len() {
            0 => {
                format!("At revision {revision}, {prefix} equals {target}.\n")
            }
            count => format!(
                "At revision {revision}, {prefix} differs from {target}. Keys that another \
                 client has written since the plan: {count}.\nTo replace those too, stop that client and start a new \
                 rollback with {flag}.\n"
            ),
        }
    }
}
