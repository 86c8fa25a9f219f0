//! The file of an export: a header line, a line for each key, and an end line. `docs/reference/keys.md` describes it.

use crate::restore::Visitor;
use crate::{Result, text};
use base64::prelude::{BASE64_STANDARD, Engine};
use bytes::Bytes;
use rusd_proto::mvccpb::KeyValue;
use rusd_proto::shell;
use serde::Deserialize;
use std::fs::File;
use std::io::{self, BufRead, BufReader, Read, Seek};
use std::path::Path;
use std::time::SystemTime;

const FORMAT: &str = "rusd-export-1";
/// Far above any sensible `--max-request-bytes`.
const LINE_BYTES_MAX: u64 = 256 << 20;
const READ_BYTES: usize = 256 << 10;
/// The longest lease that a member grants.
const TTL_S_MAX: i64 = 9_000_000_000;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Header {
    format: String,
    prefix: Option<String>,
    prefix_base64: Option<String>,
    revision: Option<i64>,
}

/// Any line after the header.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Line {
    key: Option<String>,
    key_base64: Option<String>,
    value: Option<String>,
    value_base64: Option<String>,
    lease: Option<String>,
    ttl: Option<i64>,
    #[serde(default)]
    end: bool,
}

/// Writes `"NAME":"text"` or `"NAME_base64":"..."`. Neither has a character that is unsafe for a terminal.
fn write_field(out: &mut Vec<u8>, name: &str, bytes: &[u8]) {
    out.push(b'"');
    out.extend_from_slice(name.as_bytes());
    let Some(text) = text::as_text(bytes) else {
        out.extend_from_slice(b"_base64\":\"");
        out.extend_from_slice(BASE64_STANDARD.encode(bytes).as_bytes());
        return out.push(b'"');
    };
    out.extend_from_slice(b"\":");
    match text.is_ascii() {
        // Writing a string to a Vec cannot fail.
        true => drop(serde_json::to_writer(out, text)),
        false => {
            out.extend_from_slice(text::printable(&serde_json::json!(text).to_string()).as_bytes())
        }
    }
}

pub fn write_header(out: &mut Vec<u8>, prefix: &[u8], revision: i64) {
    out.extend_from_slice(format!("{{\"format\":\"{FORMAT}\",").as_bytes());
    write_field(out, "prefix", prefix);
    out.extend_from_slice(format!(",\"revision\":{revision}}}\n").as_bytes());
}

pub fn write_key(out: &mut Vec<u8>, kv: &KeyValue, ttl: Option<i64>) {
    out.push(b'{');
    write_field(out, "key", &kv.key);
    out.push(b',');
    write_field(out, "value", &kv.value);
    if kv.lease != 0 {
        out.extend_from_slice(format!(",\"lease\":\"{:x}\"", kv.lease).as_bytes());
    }
    if let Some(ttl) = ttl {
        out.extend_from_slice(format!(",\"ttl\":{ttl}").as_bytes());
    }
    out.extend_from_slice(b"}\n");
}

pub fn write_end(out: &mut Vec<u8>) {
    out.extend_from_slice(b"{\"end\":true}\n");
}

fn field(name: &str, text: Option<String>, base64: Option<String>) -> Result<Bytes> {
    match (text, base64) {
        (Some(text), None) => Ok(text.into()),
        (None, Some(base64)) => BASE64_STANDARD
            .decode(base64)
            .map(Bytes::from)
            .map_err(|error| format!("{name}_base64: {error}")),
        _ => Err(format!(
            "give exactly one of \"{name}\" and \"{name}_base64\""
        )),
    }
}

fn parse<T: for<'a> Deserialize<'a>>(line: &[u8]) -> Result<T> {
    if !line.starts_with(b"{") {
        return Err("it is not a JSON object".into());
    }
    serde_json::from_slice(line).map_err(|error| {
        let hint = if error.is_eof() {
            ". The file is truncated, or an object spans several lines"
        } else {
            ""
        };
        format!(
            "{:.300}{hint}",
            error
                .to_string()
                .replace(" at line 1 column ", " at column ")
        )
    })
}

/// A key, and the seconds that remained of its lease. None for the end line.
fn parse_key(line: &[u8]) -> Result<Option<(KeyValue, Option<i64>)>> {
    let line: Line = parse(line)?;
    if line.end && line.key.is_none() && line.key_base64.is_none() {
        return Ok(None);
    }
    let lease = line.lease.map(|it| {
        u64::from_str_radix(&it, 16).map_err(|_| "the lease is not a hexadecimal number")
    });
    let kv = KeyValue {
        key: field("key", line.key, line.key_base64)?,
        value: field("value", line.value, line.value_base64)?,
        lease: lease.transpose()?.unwrap_or(0).cast_signed(),
        ..KeyValue::default()
    };
    match line.ttl {
        Some(_) if kv.lease == 0 => {
            Err("\"ttl\" needs a \"lease\": add one, such as \"lease\":\"1\"".into())
        }
        Some(ttl) if !(0..=TTL_S_MAX).contains(&ttl) => Err(format!(
            "the ttl {ttl} is not between 0 and {TTL_S_MAX} seconds"
        )),
        ttl => Ok(Some((kv, ttl))),
    }
}

/// The prefix and the revision.
fn parse_header(line: &[u8]) -> Result<(Bytes, Option<i64>)> {
    if line.starts_with(b"\xff\xfe") || line.starts_with(b"\xfe\xff") {
        return Err("the file is in UTF-16: save it as UTF-8".into());
    }
    let example = |error| {
        format!("{error}. An export starts with {{\"format\":\"{FORMAT}\",\"prefix\":\"...\"}}")
    };
    let header: Header = parse(line).map_err(example)?;
    match header.format == FORMAT {
        true => Ok((
            field("prefix", header.prefix, header.prefix_base64)?,
            header.revision,
        )),
        false => Err(format!(
            "the format {:.100} is not {FORMAT}: use a newer rusdctl",
            header.format
        )),
    }
}

pub fn repeated_key(key: &[u8]) -> String {
    format!(
        "an earlier line has the key {:.1000} too: remove one",
        text::key_text(key)
    )
}

/// The lines that are not blank, without what editors add.
struct Lines<'a> {
    reader: BufReader<&'a File>,
    line: Vec<u8>,
    number: usize,
}

impl<'a> Lines<'a> {
    fn new(mut file: &'a File) -> io::Result<Self> {
        file.rewind()?;
        Ok(Self {
            reader: BufReader::with_capacity(READ_BYTES, file),
            line: Vec::new(),
            number: 0,
        })
    }

    fn next(&mut self) -> Result<Option<&[u8]>> {
        loop {
            self.line.clear();
            self.number += 1;
            let read = self
                .reader
                .by_ref()
                .take(LINE_BYTES_MAX)
                .read_until(b'\n', &mut self.line);
            match read.map_err(|error| error.to_string())? as u64 {
                0 => return Ok(None),
                LINE_BYTES_MAX => return Err(format!("it has over {} MiB", LINE_BYTES_MAX >> 20)),
                _ if self.line.starts_with(b"\xef\xbb\xbf") => drop(self.line.drain(..3)),
                _ => {}
            }
            if !self.line.trim_ascii().is_empty() {
                return Ok(Some(self.line.trim_ascii()));
            }
        }
    }
}

/// An export that can be read several times.
pub struct Export {
    name: String,
    file: File,
    /// The length and the time of the last write.
    version: (u64, SystemTime),
    pub prefix: Bytes,
    /// A file that a person has written may have none.
    pub revision: Option<i64>,
}

fn version(file: &File) -> io::Result<(u64, SystemTime)> {
    file.metadata()
        .and_then(|it| Ok((it.len(), it.modified()?)))
}

/// Copies a pipe to a file without a name. Its header is checked first, so that the wrong input fills no disk.
fn spool(input: impl Read) -> io::Result<File> {
    let (mut input, mut copy) = (
        BufReader::with_capacity(READ_BYTES, input),
        tempfile::tempfile()?,
    );
    io::copy(&mut input.by_ref().take(READ_BYTES as u64), &mut copy)?;
    let is_export =
        matches!(Lines::new(&copy)?.next(), Ok(Some(line)) if parse_header(line).is_ok());
    if is_export {
        copy.seek(io::SeekFrom::End(0))?;
        io::copy(&mut input, &mut copy)?;
    }
    Ok(copy)
}

impl Export {
    /// `-` is standard input.
    pub fn open(path: &Path) -> Result<Self> {
        let is_stdin = path == Path::new("-");
        let name = if is_stdin {
            "standard input".into()
        } else {
            path.display().to_string()
        };
        let unreadable = |error| format!("cannot read {name}: {error}");
        let uncopied = |error| {
            format!(
                "cannot copy {name} to {}: {error}",
                std::env::temp_dir().display()
            )
        };
        let file = match (!is_stdin)
            .then(|| File::open(path))
            .transpose()
            .map_err(unreadable)?
        {
            Some(file) if file.metadata().map_err(unreadable)?.is_file() => file,
            Some(_) if path.is_dir() => {
                return Err(format!("{name} is a directory: give the file of an export"));
            }
            Some(pipe) => spool(pipe).map_err(uncopied)?,
            None => spool(io::stdin()).map_err(uncopied)?,
        };
        let (version, mut lines) = (
            version(&file).map_err(unreadable)?,
            Lines::new(&file).map_err(unreadable)?,
        );
        let header = lines
            .next()
            .and_then(|line| parse_header(line.ok_or("the file is empty")?));
        let (prefix, revision) =
            header.map_err(|error| format!("{name}, line {}: {error}", lines.number))?;
        Ok(Self {
            name,
            file,
            version,
            prefix,
            revision,
        })
    }

    /// The key without the export's prefix.
    pub fn inner_key<'a>(&self, key: &'a [u8]) -> Result<&'a [u8]> {
        let outside = || {
            format!(
                "the key is outside the export's prefix {}",
                shell::word(&self.prefix)
            )
        };
        key.strip_prefix(&self.prefix[..]).ok_or_else(outside)
    }

    /// Visits each key that `select` returns. `select` also gets the key's `ttl`. An error of `select` or of the file gets the number of the line.
    pub fn read(
        &self,
        mut select: impl FnMut(KeyValue, Option<i64>) -> Result<Option<KeyValue>>,
        visit: Visitor,
    ) -> Result<()> {
        let unreadable = |error| format!("cannot read {}: {error}", self.name);
        let check_version = || match version(&self.file).map_err(unreadable)? == self.version {
            true => Ok(()),
            false => Err(format!("{} has changed while it was read", self.name)),
        };
        check_version()?;
        let mut lines = Lines::new(&self.file).map_err(unreadable)?;
        lines.next()?;
        let mut next = |lines: &mut Lines| loop {
            let line = lines
                .next()?
                .ok_or("the end line is missing, so the file is truncated: export it again")?;
            match parse_key(line)? {
                Some((kv, ttl)) => match select(kv, ttl)? {
                    None => {}
                    selected => return Ok(selected),
                },
                None if lines.next()?.is_some() => {
                    return Err("it follows the end line: move it before that".into());
                }
                None => return Result::Ok(None),
            }
        };
        loop {
            match next(&mut lines)
                .map_err(|error| format!("{}, line {}: {error}", self.name, lines.number))?
            {
                Some(kv) => visit(kv)?,
                None => return check_version(),
            }
        }
    }
}
