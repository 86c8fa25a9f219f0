//! The storage's files of frames. A target writes them with valid checksums, so that its input reaches the parsers.

use super::Case;
use std::path::Path;

/// The contents of a valid file's frames.
pub fn read(path: &Path) -> Case {
    let (file, mut frames) = (std::fs::read(path).unwrap(), Case::new());
    let mut rest = file.splitn(2, |byte| *byte == b'\n').nth(1).unwrap();
    while let Some((length, after)) = rest.split_first_chunk() {
        let (content, after) = after[4..].split_at(u32::from_be_bytes(*length) as usize);
        frames.push(content.to_vec());
        rest = after;
    }
    frames
}

/// Writes a file of this format. Returns its length and its last checksum, as a list of parts has them.
pub fn write(path: &Path, format: &str, frames: &[Vec<u8>]) -> Vec<u8> {
    let mut file = format!("rusd {format} format 1\n").into_bytes();
    let mut crc = crc32c::crc32c(&file);
    for content in frames {
        let length = (content.len() as u32).to_be_bytes();
        crc = crc32c::crc32c_append(crc32c::crc32c_append(crc, &length), content);
        file.extend([&length, &crc.to_be_bytes(), &content[..]].concat());
    }
    std::fs::write(path, &file).unwrap();
    [&(file.len() as u64).to_be_bytes()[..], &crc.to_be_bytes()].concat()
}
