//! The list of the parts that belong to one checkpoint.

use std::collections::HashSet;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use super::part::{self, Part};
use crate::engine::frames::{
    FrameReader, FrameWriter, Position, invalid, put_bytes, take_array, take_bytes,
};
use crate::engine::{Tally, files};

const FIRST_LINE: &[u8] = b"rusd checkpoint list format 1\n";

fn name(checkpoint: &str) -> String {
    format!("{checkpoint}.list")
}

pub(super) fn path(dir: &Path, checkpoint: &str) -> PathBuf {
    dir.join(name(checkpoint))
}

/// Writes the list and syncs it.
pub(super) fn write(dir: &Path, checkpoint: &str, parts: &[Part]) -> io::Result<()> {
    let mut frame = Vec::new();
    for part in parts {
        frame.extend(part.number.to_be_bytes());
        put_bytes(&mut frame, &part.start);
        put_bytes(&mut frame, &part.end);
        frame.extend(part.tally.encode());
        frame.extend(part.loaded_bytes.to_be_bytes());
        frame.extend(part.position.bytes.to_be_bytes());
        frame.extend(part.position.crc.to_be_bytes());
    }
    let mut file = FrameWriter::create(&path(dir, checkpoint), FIRST_LINE)?;
    file.write(&frame)?;
    file.sync()?;
    files::sync_dir(dir)
}

pub(super) fn read(dir: &Path, checkpoint: &str) -> io::Result<Vec<Part>> {
    let mut frame = Vec::new();
    if !FrameReader::open(&path(dir, checkpoint), FIRST_LINE)?.next(&mut frame)? {
        return Err(invalid("the list is truncated"));
    }
    let (rest, mut parts) = (&mut &frame[..], Vec::new());
    while !rest.is_empty() {
        parts.push(Part {
            number: u64::from_be_bytes(take_array(rest)?),
            start: take_bytes(rest)?.to_vec(),
            end: take_bytes(rest)?.to_vec(),
            tally: Tally::decode(&take_array::<{ Tally::BYTES }>(rest)?).unwrap_or_default(),
            loaded_bytes: u64::from_be_bytes(take_array(rest)?),
            position: Position {
                bytes: u64::from_be_bytes(take_array(rest)?),
                crc: u32::from_be_bytes(take_array(rest)?),
            },
            removals: Vec::new(),
            verified: None,
            is_listed: true,
            stamp: None,
        });
    }
    let numbers = |it: &Part| {
        [
            it.number,
            it.tally.bytes,
            it.loaded_bytes,
            it.position.bytes,
        ]
    };
    // The numbers are later added up and counted on.
    if parts.iter().flat_map(numbers).fold(0, u64::saturating_add) >= 1 << 62 {
        return Err(invalid("a part has an impossible number or size"));
    }
    let bounds = parts.iter().flat_map(|part| [&part.start, &part.end]);
    match bounds.is_sorted() {
        true => Ok(parts),
        false => Err(invalid("the parts are not in order")),
    }
}

/// Removes all files that the checkpoint does not need. None, or one without a list, needs none.
pub(super) fn remove_unlisted(dir: &Path, checkpoint: Option<&str>) -> io::Result<()> {
    if !dir.try_exists()? {
        return Ok(());
    }
    // After a power loss `CHECKPOINT` must not name an earlier one again.
    dir.parent().map_or(Ok(()), files::sync_dir)?;
    let checkpoint = match checkpoint {
        Some(checkpoint) if path(dir, checkpoint).try_exists()? => checkpoint,
        _ => return files::remove_tree(dir),
    };
    let parts = read(dir, checkpoint)?;
    let names = parts.iter().map(|part| part::name(part.number));
    let kept: HashSet<PathBuf> = names.map(|name| dir.join(name)).collect();
    for entry in fs::read_dir(dir)? {
        let found = entry?.path();
        if !kept.contains(&found) && found != path(dir, checkpoint) {
            files::remove_tree(&found)?;
        }
    }
    Ok(())
}

/// The highest number of a part in `dir`.
pub(super) fn highest_number(dir: &Path) -> io::Result<u64> {
    let mut highest = 0;
    for entry in fs::read_dir(dir)? {
        let name = entry?.file_name();
        let number = name
            .to_str()
            .and_then(|name| name.strip_prefix(part::NAME_PREFIX));
        // Only a name made by hand has a number that leaves none above it.
        let number = number.and_then(|number| number.parse::<u32>().ok());
        highest = highest.max(number.unwrap_or(0).into());
    }
    Ok(highest)
}
