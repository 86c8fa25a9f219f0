//! Performs the operations of [`plan`](super::plan), from the commit point on.

use super::plan::{self, Operation, Places, Unmoved};
use super::ready::Ready;
use super::{lock_backend, places, wal_names};
use crate::data_dir::{DataDirError, io_error, lock};
use crate::layout::{FORMAT_3, FORMAT_FILE, Layout, file_type, is_dir, is_file, names};
use crate::migration::sync;
use rusd_proto::shell;
use rusd_storage::engine::replace_file;
use std::fs::{self, DirBuilder, File};
use std::io::{self, ErrorKind, Read};
use std::os::unix::fs::DirBuilderExt;
use std::path::Path;
use tracing::info;

/// Whether an adoption has passed its commit point and is unfinished.
pub(crate) fn is_committed(layout: &Layout) -> Result<bool, DataDirError> {
    let places = places(layout);
    Ok(is_dir(&places.staging())? && (is_dir(&places.guard())? || !is_file(&places.db())?))
}

/// Finishes such an adoption.
pub(crate) fn resume(layout: &Layout) -> Result<(), DataDirError> {
    if !is_committed(layout)? {
        return Ok(());
    }
    let places = places(layout);
    let _lock = lock(&layout.member, &layout.root)?;
    // Another process may have finished it meanwhile.
    if !is_committed(layout)? {
        return Ok(());
    }
    let has_backend = is_file(&places.db())?;
    let _backend = has_backend.then(|| lock_backend(layout)).transpose()?;
    info!(path = %layout.root.display(), "finishing the interrupted adoption of etcd's data directory");
    finish(layout)
}

/// Identifies the content of the newest WAL file. It changes whenever etcd votes or appends. None without a WAL.
pub(super) fn wal_checksum(places: &Places) -> Result<Option<String>, DataDirError> {
    let Some(name) = wal_names(places)?.pop() else {
        return Ok(None);
    };
    let path = places.wal.join(&name);
    let checksum = || -> io::Result<u32> {
        let (mut file, mut buffer, mut crc) = (File::open(&path)?, vec![0; 1 << 20], 0);
        while let length @ 1.. = file.read(&mut buffer)? {
            crc = crc32c::crc32c_append(crc, &buffer[..length]);
        }
        Ok(crc)
    };
    let crc = checksum().map_err(|source| io_error("read", &path, source))?;
    Ok(Some(format!("{name} {crc:08x}")))
}

/// Commits the adoption unless it is committed, and finishes it. The caller holds the locks.
pub(super) fn finish(layout: &Layout) -> Result<(), DataDirError> {
    let places = places(layout);
    let kept = Ready::read(&places).map(|ready| ready.kept);
    remainder(layout)?.iter().try_for_each(perform)?;
    let kept = kept.unwrap_or_else(|| "etcd-kept-*".to_owned());
    let [snap, wal] = [&places.snap, &places.wal].map(|dir| {
        let kept = dir.join(&kept);
        shell::pattern(std::path::absolute(&kept).unwrap_or(kept))
    });
    info!(
        routine = false,
        path = %layout.root.display(),
        delete_with = format!("rm -r {snap} {wal}"),
        "adopted etcd's data directory; etcd's files are kept aside, are not used again, and can be deleted"
    );
    Ok(())
}

/// The operations that are left.
pub(super) fn remainder(layout: &Layout) -> Result<Vec<Operation>, DataDirError> {
    let places = places(layout);
    if file_type(&places.member.join(FORMAT_FILE))?.is_some() {
        return Ok(plan::clean(&places));
    }
    let unfinished = |remedy| DataDirError::Adopting {
        path: layout.root.clone(),
        remedy,
    };
    let (staging, staged_log) = (places.staging(), places.staged_log());
    let has_staged_store = is_dir(&places.staged_store())?;
    let has_store = has_staged_store || is_dir(&places.db())?;
    let ready = Ready::read(&places).filter(|_| has_store);
    let Some(ready) = ready else {
        return Err(unfinished(format!(
            "{} is incomplete, and etcd's backend is gone or blocked. Put the missing files back; or, to start \
             without data, delete {}",
            staging.display(),
            places.member.display()
        )));
    };
    if !is_dir(&staged_log)? {
        let missing = staged_log.display();
        return Err(unfinished(format!(
            "{missing} is missing. Give the --wal-dir with which the adoption began"
        )));
    }
    // An etcd that was waiting for the lock on its backend is past the guard, and goes on if rusd is killed.
    if wal_checksum(&places)?.is_some_and(|now| now != ready.wal_checksum) {
        return Err(unfinished(format!(
            "etcd has written to its WAL since the conversion. Stop etcd, remove {} if it exists, and start with \
             --adopt-etcd-data again",
            places.guard().display()
        )));
    }
    let unmoved = Unmoved {
        kept: ready.kept,
        wal: files(&places.wal)?,
        snap: files(&places.snap)?,
        staged_log: files(&staged_log)?,
        has_staged_store,
    };
    let format = Operation::Write {
        dir: places.member.clone(),
        name: FORMAT_FILE,
        // The log may be compressed already. If it is not, the start lowers the format.
        text: FORMAT_3,
    };
    Ok([
        plan::switch(&places, &unmoved, format),
        plan::clean(&places),
    ]
    .concat())
}

/// The names in a directory that are not directories, sorted.
pub(super) fn files(dir: &Path) -> Result<Vec<String>, DataDirError> {
    let mut files = Vec::new();
    for name in names(dir)? {
        if !is_dir(&dir.join(&name))? {
            files.push(name);
        }
    }
    files.sort();
    Ok(files)
}

pub(super) fn perform(operation: &Operation) -> Result<(), DataDirError> {
    match operation {
        Operation::Create(dir) if is_dir(dir)? => Ok(()),
        Operation::Create(dir) => {
            // A killed etcd may have left its test file where the guard goes.
            let _absent = fs::remove_file(dir);
            let created = DirBuilder::new().mode(0o700).create(dir);
            created.map_err(|source| io_error("create the directory", dir, source))
        }
        Operation::Write { dir, name, text } => write(dir, name, text),
        Operation::Rename(from, to) => {
            fs::rename(from, to).map_err(|source| io_error("move", from, source))
        }
        Operation::Remove(dir) => match fs::remove_dir_all(dir) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
            removed => removed.map_err(|source| io_error("remove", dir, source)),
        },
        Operation::Sync(dir) => sync(dir),
    }
}

pub(super) fn write(dir: &Path, name: &str, text: &str) -> Result<(), DataDirError> {
    replace_file(dir, name, text.as_bytes())
        .map_err(|source| io_error("write", &dir.join(name), source))
}
