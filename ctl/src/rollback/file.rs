//! The plan file: all that is needed to write, compare and undo a rollback. `docs/dev/formats.md` has its layout.

use crate::{Result, partial_file};
use aws_lc_rs::digest::{Context, SHA256, SHA256_OUTPUT_LEN, digest};
use bytes::Bytes;
use prost::Message;
use std::fs::File;
use std::io::{self, BufRead, BufReader, BufWriter, Read, Seek, SeekFrom, Take, Write};
use std::path::{Path, PathBuf};

const MAGIC: &[u8; 16] = b"rusd rollback 1\n";
const BUFFER_BYTES: usize = 128 << 10;
/// Stands for the revision of an export, which may be that of another cluster.
pub const OF_EXPORT: i64 = 0;

#[derive(Clone, Message)]
pub struct Header {
    #[prost(bytes = "bytes", tag = "1")]
    pub prefix: Bytes,
    #[prost(uint64, tag = "2")]
    pub cluster_id: u64,
    /// The revisions that the values `before` and `after` were read at, or [`OF_EXPORT`].
    #[prost(int64, tag = "3")]
    pub before_revision: i64,
    #[prost(int64, tag = "4")]
    pub after_revision: i64,
}

/// A key that changes has one value or both. An equal key has only a digest. A key with a lease has neither.
#[derive(Message)]
pub struct Entry {
    #[prost(bytes = "bytes", tag = "1")]
    pub key: Bytes,
    #[prost(bytes = "bytes", optional, tag = "2")]
    pub before: Option<Bytes>,
    #[prost(bytes = "bytes", optional, tag = "3")]
    pub after: Option<Bytes>,
    #[prost(bytes = "bytes", optional, tag = "4")]
    digest: Option<Bytes>,
}

fn digest_of(value: &Bytes) -> Bytes {
    Bytes::copy_from_slice(digest(&SHA256, value).as_ref())
}

impl Entry {
    pub fn new(key: Bytes, before: Option<Bytes>, after: Option<Bytes>) -> Self {
        let mut entry = Self::leased(key);
        match before == after {
            true => entry.digest = after.as_ref().map(digest_of),
            false => (entry.before, entry.after) = (before, after),
        }
        entry
    }

    pub fn leased(key: Bytes) -> Self {
        Self {
            key,
            ..Self::default()
        }
    }

    pub fn changes(&self) -> bool {
        self.before.is_some() || self.after.is_some()
    }

    pub fn is_leased(&self) -> bool {
        !self.changes() && self.digest.is_none()
    }

    /// Whether the key should end with this value. None means absent.
    pub fn wants(&self, value: Option<&Bytes>) -> bool {
        match self.digest {
            Some(_) => value.map(digest_of) == self.digest,
            None => value == self.after.as_ref(),
        }
    }
}

fn directory(path: &Path) -> &Path {
    path.parent().unwrap_or(path)
}

fn cannot_save(path: &Path, error: impl std::fmt::Display) -> String {
    format!(
        "cannot save the plan to {}: {error}. No key was written. Give another path to --save",
        path.display()
    )
}

fn cannot_read(path: &Path, error: io::Error) -> String {
    format!("cannot read the plan in {}: {error}", path.display())
}

/// A plan in a file without a name. An interruption or a refusal therefore leaves no values behind.
pub struct Draft {
    path: PathBuf,
    file: BufWriter<File>,
    checksum: Context,
}

impl Draft {
    /// `path` is absolute.
    pub fn new(path: &Path) -> Result<Self> {
        if path.symlink_metadata().is_ok() {
            let error = cannot_save(path, "it exists, and is never overwritten");
            return Err(format!(
                "{error}. If that plan's rollback was interrupted, give the file to --finish instead"
            ));
        }
        let file =
            tempfile::tempfile_in(directory(path)).map_err(|it| cannot_save(path, it.kind()))?;
        let mut draft = Self {
            path: path.into(),
            file: BufWriter::with_capacity(BUFFER_BYTES, file),
            checksum: Context::new(&SHA256),
        };
        draft.write(MAGIC)?;
        Ok(draft)
    }

    fn write(&mut self, bytes: &[u8]) -> Result<()> {
        self.checksum.update(bytes);
        self.file
            .write_all(bytes)
            .map_err(|it| cannot_save(&self.path, it))
    }

    /// Takes the header, and then the entries in key order.
    pub fn append(&mut self, record: &impl Message) -> Result<()> {
        let bytes = record.encode_to_vec();
        let length = u32::try_from(bytes.len()).map_err(|it| cannot_save(&self.path, it))?;
        self.write(&length.to_be_bytes())?;
        self.write(&bytes)
    }

    /// Makes the plan durable under its name, and reads it back.
    pub fn save(self) -> Result<PlanFile> {
        let Self {
            path,
            file,
            checksum,
        } = self;
        let copy = |named: &mut File| {
            let mut draft = file.into_inner()?;
            draft.rewind()?;
            io::copy(&mut draft, named)?;
            named.write_all(checksum.finish().as_ref())
        };
        partial_file::create_new(&path, copy).map_err(|it| cannot_save(&path, it))?;
        PlanFile::open(&path)
    }
}

/// A saved plan whose checksum is correct.
pub struct PlanFile {
    pub path: PathBuf,
    pub header: Header,
    pub is_reversed: bool,
    file: File,
    /// Where the checksum starts.
    end: u64,
}

type Section<'a> = BufReader<Take<&'a File>>;

fn section(mut file: &File, start: u64, end: u64) -> io::Result<Section<'_>> {
    file.seek(SeekFrom::Start(start))?;
    Ok(BufReader::with_capacity(
        BUFFER_BYTES,
        file.take(end.saturating_sub(start)),
    ))
}

/// Returns the position of the checksum.
fn verify(mut file: &File) -> io::Result<u64> {
    let (length, mut magic) = (file.metadata()?.len(), Vec::new());
    section(file, 0, MAGIC.len() as u64)?.read_to_end(&mut magic)?;
    if !MAGIC.starts_with(&magic) {
        return Err(io::Error::other(
            "it is not a plan file, or it needs a newer rusdctl",
        ));
    }
    let end = length.saturating_sub(SHA256_OUTPUT_LEN as u64);
    let (mut content, mut checksum) = (section(file, 0, end)?, Context::new(&SHA256));
    while !content.fill_buf()?.is_empty() {
        checksum.update(content.buffer());
        content.consume(content.buffer().len());
    }
    let mut stored = [0; SHA256_OUTPUT_LEN];
    if end > 0 {
        file.read_exact(&mut stored)?;
    }
    match checksum.finish().as_ref() == stored {
        true => Ok(end),
        false => Err(io::Error::other(
            "it is incomplete or damaged. Use another copy, or start a new rollback",
        )),
    }
}

fn read_record<T: Message + Default>(from: &mut Section) -> io::Result<Option<T>> {
    if from.fill_buf()?.is_empty() {
        return Ok(None);
    }
    let mut length = [0; 4];
    from.read_exact(&mut length)?;
    let length = u32::from_be_bytes(length);
    if u64::from(length) > from.get_ref().limit() + from.buffer().len() as u64 {
        return Err(io::ErrorKind::UnexpectedEof.into());
    }
    let mut bytes = vec![0; length as usize];
    from.read_exact(&mut bytes)?;
    Ok(Some(T::decode(Bytes::from(bytes))?))
}

/// The header, and the entries that follow it.
fn read_header(file: &File, end: u64) -> io::Result<(Header, Section<'_>)> {
    let mut records = section(file, MAGIC.len() as u64, end)?;
    let header = read_record(&mut records)?.ok_or(io::ErrorKind::UnexpectedEof)?;
    Ok((header, records))
}

impl PlanFile {
    pub fn open(path: &Path) -> Result<Self> {
        let open = || {
            let file = File::open(path)?;
            let end = verify(&file)?;
            let (header, _) = read_header(&file, end)?;
            let path = std::path::absolute(path)?;
            Ok(Self {
                path,
                header,
                is_reversed: false,
                file,
                end,
            })
        };
        open().map_err(|it| cannot_read(path, it))
    }

    /// The plan that undoes this one.
    pub fn reversed(mut self) -> Self {
        let header = &mut self.header;
        std::mem::swap(&mut header.before_revision, &mut header.after_revision);
        self.is_reversed = !self.is_reversed;
        self
    }

    /// Visits the entries in key order.
    pub fn read(&mut self, mut visit: impl FnMut(Entry) -> Result<()>) -> Result<()> {
        let failed = |error| cannot_read(&self.path, error);
        let (_, mut entries) = read_header(&self.file, self.end).map_err(failed)?;
        while let Some(mut entry) = read_record::<Entry>(&mut entries).map_err(failed)? {
            if self.is_reversed {
                std::mem::swap(&mut entry.before, &mut entry.after);
            }
            visit(entry)?;
        }
        Ok(())
    }
}
