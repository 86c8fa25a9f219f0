//! Which engine is live.
//!
//! `CURRENT` names it, and is a [`SmallFile`]. An engine has the file `UNFINISHED` from its creation until just before
//! it is named. So a partial copy is never taken for the live engine, whatever has happened to `CURRENT`.

use std::fs;
use std::path::Path;

use super::name::{Name, Role, list};
use super::{examine, io_error, is_dir};
use crate::engine::{EngineError, SmallFile, files};

pub(super) const CURRENT: &str = "CURRENT";
const UNFINISHED: &str = "UNFINISHED";

/// Creates the directory of an engine that is yet to be filled.
pub(super) fn begin(dir: &Path) -> Result<(), EngineError> {
    files::create_dir(dir)
        .and_then(|()| files::create(&dir.join(UNFINISHED)))
        .and_then(|_empty| files::sync_dir(dir))
        .map_err(|error| {
            let _left = files::remove_if_there(&dir.join(UNFINISHED))
                .and(rusd_held_files::check(dir).and_then(|()| fs::remove_dir(dir)));
            io_error(dir, "create", &error)
        })
}

/// Whether the engine in `dir` has provably never been live.
pub(super) fn is_unfinished(dir: &Path) -> Result<bool, EngineError> {
    if !is_dir(dir)? {
        return Ok(false);
    }
    let first = fs::read_dir(dir).and_then(|mut entries| entries.next().transpose());
    let is_empty = first
        .map_err(|error| io_error(dir, "list", &error))?
        .is_none();
    Ok(is_empty || examine(&dir.join(UNFINISHED))?.is_some())
}

/// Makes an engine the live one. It must be durable.
pub(super) fn write(base: &Path, name: &Name) -> Result<(), EngineError> {
    let file = SmallFile::new(base, CURRENT);
    files::remove_if_there(&base.join(name.to_string()).join(UNFINISHED))
        // The directory must survive a power loss before it is named.
        .and_then(|()| files::sync_dir(base))
        .and_then(|()| file.write(&format!("{name}\n")))
        .map_err(|error| io_error(&file.path(), "write", &error))
}

/// Writes `CURRENT` again if it is damaged or has no checksum.
pub(super) fn repair(base: &Path, name: &Name) {
    SmallFile::new(base, CURRENT).repair(&format!("{name}\n"));
}

fn parse(text: &str) -> Option<Name> {
    Name::parse(text.trim_end()).filter(|name| name.role == Role::Engine)
}

/// The engines that the copies of `CURRENT` name. They need not exist.
pub(super) fn named(base: &Path) -> Vec<Name> {
    let copies = SmallFile::new(base, CURRENT).read().unwrap_or_default();
    copies.texts().filter_map(parse).collect()
}

/// The live engine. None if there has never been one. [`EngineError::Rebuild`] if it is missing or cannot be told.
pub(super) fn read(base: &Path) -> Result<Option<Name>, EngineError> {
    let file = SmallFile::new(base, CURRENT);
    let copies = file.read();
    let copies = copies.map_err(|error| io_error(&file.path(), "read", &error))?;
    let mut finished = Vec::new();
    for name in list(base)?.into_iter().map(|it| it.name) {
        let dir = base.join(name.to_string());
        if name.role == Role::Engine && is_dir(&dir)? && !is_unfinished(&dir)? {
            finished.push(name);
        }
    }
    let is_finished = |name: &Name| finished.contains(name);
    if let Some(name) = copies.texts().filter_map(parse).find(is_finished) {
        return Ok(Some(name));
    }
    let [checked, plain] = [&copies.checked, &copies.plain].map(|text| parse(text.as_ref()?));
    let is_live = |only: &Name| match (&checked, &plain) {
        // The file is stale. An older engine would be one that was replaced.
        (Some(named), _) => only.number > named.number,
        // Earlier releases do not mark a partial copy, which is newer than the engine that they name.
        (None, Some(named)) => only.number < named.number,
        (None, None) => true,
    };
    match &finished[..] {
        [only] if is_live(only) => return Ok(Some(only.clone())),
        [] if !super::names_anything(base)? => return Ok(None),
        _ => {}
    }
    let mut reason = match (checked.or(plain), copies.plain) {
        (Some(name), _) => format!("it names {name}, which does not exist"),
        (None, Some(text)) => {
            let text: String = text.trim_end().chars().take(80).collect();
            format!("it does not name an engine directory: {text:?}")
        }
        (None, None) => "it is missing".to_owned(),
    };
    if !finished.is_empty() {
        let names: Vec<String> = finished.iter().map(Name::to_string).collect();
        let names = names.join(" or ");
        reason += &format!("; if {names} is the live engine, write that name into the file");
    }
    Err(EngineError::rebuild(
        "engine directory",
        &file.path(),
        reason,
    ))
}
