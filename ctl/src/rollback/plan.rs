//! Makes the entries of a plan, by a merge of the old keys with the current ones.

use super::exported::Exported;
use super::file::{Entry, Header};
use crate::Result;
use crate::cluster::Cluster;
use crate::scan::{Scan, is_compacted};
use rusd_backup_archive::{KeyRange, Restored};
use rusd_proto::mvccpb::KeyValue;

fn entry(kv: &KeyValue, live: Option<&KeyValue>, old: Option<&KeyValue>) -> Entry {
    let value = |kv: &KeyValue| kv.value.clone();
    match live.into_iter().chain(old).any(|it| it.lease != 0) {
        true => Entry::leased(kv.key.clone()),
        false => Entry::new(kv.key.clone(), live.map(value), old.map(value)),
    }
}

/// Where the old keys come from.
pub enum Source {
    History,
    Archive(Box<Restored>),
    Export(Exported),
}

/// Visits the old keys in order.
fn read_old(
    cluster: &mut Cluster,
    header: &Header,
    source: &Source,
    mut visit: impl FnMut(&mut Cluster, KeyValue) -> Result<()>,
) -> Result<()> {
    if let Source::Export(exported) = source {
        return exported.read(&mut |kv| visit(cluster, kv));
    }
    if let Source::Archive(restored) = source {
        let mut result = Ok(());
        let read = restored.read(&KeyRange::prefix(header.prefix.clone()), &mut |kv| {
            result = visit(cluster, kv);
            result.is_ok()
        });
        return read.map_err(|error| error.text).and(result);
    }
    let (revision, current) = (header.after_revision, header.before_revision);
    if revision > current {
        return Err(format!(
            "--to-revision {revision} is in the future: the cluster is at revision {current}"
        ));
    }
    let explain = |error: String| match is_compacted(&error) {
        true => format!(
            "--to-revision {revision} has been compacted: read it from a backup, with --from"
        ),
        false => error,
    };
    let mut history = Scan::new(&header.prefix, revision);
    while let Some(kv) = history.next(cluster).map_err(explain)? {
        visit(cluster, kv)?;
    }
    Ok(())
}

/// Emits an entry for each key of either state, in order. Returns the number of old keys.
pub fn make(
    cluster: &mut Cluster,
    header: &Header,
    source: &Source,
    mut emit: impl FnMut(Entry) -> Result<()>,
) -> Result<usize> {
    let (mut live, mut old_keys) = (Scan::new(&header.prefix, header.before_revision), 0);
    cluster.start_phase();
    read_old(cluster, header, source, |cluster, old| {
        while let Some(new) = live.next_if(cluster, |key| *key < old.key)? {
            emit(entry(&new, Some(&new), None))?;
        }
        old_keys += 1;
        cluster.show_progress("read", old_keys);
        let same_key = live.next_if(cluster, |key| *key == old.key)?;
        emit(entry(&old, same_key.as_ref(), Some(&old)))
    })?;
    while let Some(new) = live.next(cluster)? {
        emit(entry(&new, Some(&new), None))?;
    }
    Ok(old_keys)
}
