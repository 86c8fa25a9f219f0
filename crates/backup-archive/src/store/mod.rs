//! A directory or a cloud's bucket as [`Objects`], through the `object_store` crate.

#[cfg(feature = "s3")]
mod answer;
#[cfg(feature = "azure")]
mod azure;
mod ballots;
#[cfg_attr(not(feature = "s3"), path = "without_s3.rs")]
mod bucket;
#[cfg(feature = "s3")]
mod checksum;
mod deletion;
mod directory;
#[cfg(feature = "gcs")]
mod gcs;
#[cfg(feature = "s3")]
mod https;
mod paging;
mod probe;
mod retention;
#[cfg(feature = "s3")]
mod s3;
#[cfg(feature = "s3")]
mod transfer;

use crate::location::Place;
use crate::objects::{OBJECTS_MAX, Page, too_many};
use crate::{ArchiveError, Fill, Kind, Listed, Location, Objects, Result};
use bucket::Contact;
use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt};
use object_store::local::LocalFileSystem;
use object_store::path::Path;
use object_store::{MultipartUpload, ObjectStore, ObjectStoreExt, PutMode};
use probe::Condition;
use std::io::{self, Write};
use std::ops::Range;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, Once};
use tokio::runtime::{Builder, Runtime};

/// The folder for objects that belong to no timeline. It sorts before all timelines, and listings omit it.
const PRIVATE: &str = ".rusd";
/// The size of a part of a multipart upload. S3 accepts 10,000 parts.
const PART_BYTES: usize = 8 << 20;
/// The length at which the text of a store's error is cut.
const ERROR_CHARS_MAX: usize = 600;

/// The user of a store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Access {
    /// A running member. It creates a missing directory, and retries little, because it tries again later anyway.
    Upload,
    /// A restore. The directory must exist, and requests are retried for five minutes.
    Restore,
}

/// Shows the operator a line about a request that is retried.
pub type Notice = fn(&str);

/// Fails if so many more bytes must not be written.
type SpaceCheck = Box<dyn Fn(u64) -> Result<()> + Send + Sync>;

/// A client, the same for pages, and the secrets that it was given.
type Opened = (Box<dyn ObjectStore>, Option<paging::Pager>, Vec<String>);

/// An open store. Drop it outside any async runtime.
pub struct Store {
    inner: Box<dyn ObjectStore>,
    pager: Option<paging::Pager>,
    /// Texts that no error may contain.
    secrets: Vec<String>,
    /// The directory, if it is one.
    root: Option<PathBuf>,
    contact: Arc<Contact>,
    runtime: Runtime,
    /// The result of the probe. Its attempts share one name, so that a locked bucket does not collect them.
    condition: Mutex<Option<Condition>>,
    probe_id: u64,
    /// Only a running member has one.
    space_check: Option<SpaceCheck>,
    lock_notice: Once,
}

impl Store {
    /// Opens a store with the process's environment variables. It sends no request yet.
    pub fn open(location: &Location, access: Access) -> Result<Self> {
        let variables = std::env::vars_os()
            .filter_map(|(name, value)| name.into_string().ok().zip(value.into_string().ok()));
        Self::open_with(location, access, variables)
    }

    /// As [`open`](Self::open), with these environment variables.
    pub fn open_with(
        location: &Location,
        access: Access,
        variables: impl Iterator<Item = (String, String)>,
    ) -> Result<Self> {
        let contact = Arc::<Contact>::default();
        let ((inner, pager, secrets), root) = match &location.place {
            Place::Directory(path) => (
                (directory(path, access)?, None, Vec::new()),
                Some(path.clone()),
            ),
            Place::Bucket(bucket) => (
                bucket::open(bucket, (access, contact.clone()), variables)?,
                None,
            ),
        };
        let mut runtime = Builder::new_multi_thread();
        let runtime = runtime.thread_name("backup-io").worker_threads(1);
        let runtime = runtime.enable_all().build().map_err(ArchiveError::local)?;
        Ok(Self {
            inner,
            pager,
            secrets,
            root,
            contact,
            runtime,
            condition: Mutex::default(),
            probe_id: rand::random(),
            space_check: None,
            lock_notice: Once::new(),
        })
    }

    /// Has it report the retries of a restore, and the store's limitations.
    #[must_use]
    pub fn with_notice(self, notice: Notice) -> Self {
        self.contact.notice.get_or_init(|| notice);
        self
    }

    /// Makes it the store of a running member. Each write first passes its size to `check_space`, and a delete that a
    /// lock refuses is no error.
    #[must_use]
    pub fn in_background(
        mut self,
        check_space: impl Fn(u64) -> Result<()> + Send + Sync + 'static,
    ) -> Self {
        self.space_check = Some(Box::new(check_space));
        self
    }

    fn check_space(&self, bytes: usize) -> Result<()> {
        let check = self.space_check.as_ref().filter(|_| bytes > 0);
        check.map_or(Ok(()), |check| check(bytes as u64))
    }

    fn tell(&self, text: &str) {
        if let Some(notice) = self.contact.notice.get() {
            notice(text);
        }
    }

    /// A write with the store's own precondition that the name is free.
    async fn put(&self, name: &str, bytes: Bytes) -> object_store::Result<()> {
        let (path, mode) = (Path::from(name), PutMode::Create);
        self.inner
            .put_opts(&path, bytes.into(), mode.into())
            .await
            .map(drop)
    }

    /// The last parts of the names in a folder.
    fn names_in(&self, folder: &str) -> Result<Vec<String>> {
        self.run("list", folder, async {
            let objects = self.inner.list(Some(&Path::from(folder))).take(OBJECTS_MAX);
            let names = objects.map_ok(|it| it.location.filename().unwrap_or_default().to_owned());
            names.try_collect().await
        })
    }

    fn list_bucket(&self, after: Option<&str>) -> Result<Vec<Listed>> {
        self.run("list", "the archive", async {
            let mut stream = match after {
                Some(after) => self.inner.list_with_offset(None, &Path::from(after)),
                None => self.inner.list(None),
            };
            let mut listing = Vec::new();
            while listing.len() <= OBJECTS_MAX
                && let Some(object) = stream.next().await.transpose()?
            {
                listing.push(listed(object.location.as_ref(), &object));
            }
            Ok(listing)
        })
    }

    fn error(&self, doing: &str, name: &str, error: &object_store::Error) -> ArchiveError {
        use object_store::Error::{AlreadyExists, NotFound, PermissionDenied, Unauthenticated};
        let reason = describe(error, &self.secrets);
        // A short secret may be a part of these texts.
        let plain = describe(error, &[]);
        let has = |texts: &[&str]| texts.iter().any(|text| plain.contains(text));
        let kind = match error {
            NotFound { .. } => Kind::Missing,
            AlreadyExists { .. } => Kind::Exists,
            PermissionDenied { .. } | Unauthenticated { .. } => Kind::Denied,
            // The crate does not classify the errors of a listing, or those of the file system.
            _ if has(&["403 Forbidden", "401 Unauthorized", "Permission denied"]) => Kind::Denied,
            _ if has(&["404 Not Found"]) => Kind::Missing,
            _ => Kind::Unavailable,
        };
        ArchiveError::new(kind, format!("cannot {doing} {name}: {reason}"))
    }

    fn run<T>(
        &self,
        doing: &str,
        name: &str,
        request: impl Future<Output = object_store::Result<T>>,
    ) -> Result<T> {
        let response = self.runtime.block_on(request);
        response.map_err(|error| self.error(doing, name, &error))
    }
}

fn listed(name: &str, object: &object_store::ObjectMeta) -> Listed {
    Listed {
        name: name.to_owned(),
        bytes: object.size,
        stored_ms: u64::try_from(object.last_modified.timestamp_millis()).unwrap_or(0),
    }
}

fn directory(path: &std::path::Path, access: Access) -> Result<Box<dyn ObjectStore>> {
    let failed = |kind, reason: &dyn std::fmt::Display| {
        let text = format!("cannot use the directory {}: {reason}", path.display());
        ArchiveError::new(kind, text)
    };
    let found = match access {
        Access::Upload => std::fs::create_dir_all(path),
        Access::Restore => std::fs::read_dir(path).map(drop),
    };
    found.map_err(|error| match error.kind() {
        io::ErrorKind::PermissionDenied => failed(Kind::Denied, &error),
        _ => failed(Kind::Missing, &error),
    })?;
    let store = LocalFileSystem::new_with_prefix(path);
    let store = store.map_err(|error| failed(Kind::Missing, &error))?;
    Ok(Box::new(store.with_fsync(true)))
}

/// Whether an error, with the body of its response, has one of these lowercase texts.
fn mentions(error: &object_store::Error, texts: &[&str]) -> bool {
    let error = error.to_string().to_ascii_lowercase();
    texts.iter().any(|text| error.contains(text))
}

/// An error and its root cause. Of a response body only the error code is kept: S3 quotes the signed request in it.
fn describe(error: &(dyn std::error::Error + 'static), secrets: &[String]) -> String {
    let mut text = error.to_string();
    let causes = std::iter::successors(error.source(), |&cause| cause.source());
    let root = causes.last().map(ToString::to_string).unwrap_or_default();
    if !text.contains(&root) {
        text = format!("{text}: {root}");
    }
    if let Some((head, body)) = text.split_once('<') {
        let code = body.split_once("Code>").and_then(|it| it.1.split_once('<'));
        text = format!("{head}{}", code.map_or("", |it| it.0));
    }
    // The longest goes first: the key `minio123` would otherwise keep what follows the ID `minio`.
    let mut secrets = Vec::from_iter(secrets);
    secrets.sort_by_key(|it| std::cmp::Reverse(it.len()));
    for secret in secrets {
        text = text.replace(secret, "(hidden)");
    }
    let shown = text.chars().take(ERROR_CHARS_MAX);
    shown
        .map(|it| if it.is_control() { ' ' } else { it })
        .collect()
}

impl Objects for Store {
    fn list(&self, after: Option<&str>) -> Result<Vec<Listed>> {
        let mut listing = match &self.root {
            Some(root) => directory::list(root, after, OBJECTS_MAX)?,
            None => self.list_bucket(after)?,
        };
        match listing.len() <= OBJECTS_MAX {
            true => {
                // Some servers ignore the start of a listing.
                listing.retain(|it| {
                    Some(it.name.as_str()) > after && it.name.split('/').next() != Some(PRIVATE)
                });
                Ok(listing)
            }
            false => Err(too_many()),
        }
    }

    fn list_page(&self, prefix: &str, after: &str, token: Option<&str>) -> Result<Page> {
        let page = self.page(prefix, after, token)?;
        page.map_or_else(|| Page::whole(self, prefix, after), Ok)
    }

    fn is_directory(&self) -> bool {
        self.root.is_some()
    }

    fn clock(&self) -> Option<u64> {
        match &self.root {
            Some(root) => directory::clock(root),
            None => self.contact.clock(),
        }
    }

    fn read(&self, name: &str, range: Option<Range<u64>>) -> Result<Bytes> {
        let path = Path::from(name);
        self.run("read", name, async {
            match range {
                Some(range) => self.inner.get_range(&path, range).await,
                None => self.inner.get(&path).await?.bytes().await,
            }
        })
    }

    fn create(&self, name: &str, bytes: Bytes) -> Result<()> {
        self.check_space(bytes.len())?;
        // Writers of one log object or base snapshot write the same data, so either may win.
        let is_contested = !(bytes.is_empty() || name.contains("/log/") || name.contains("/base/"));
        match self.condition()? {
            Condition::Ignored if is_contested => {
                ballots::create(self, name, &bytes, rand::random())
            }
            _ => self.run("write", name, self.put(name, bytes)),
        }
    }

    fn stream(&self, name: &str, fill: Fill<'_>) -> Result<()> {
        self.condition()?;
        let mut parts = Parts {
            store: self,
            name,
            buffer: Vec::new(),
            upload: None,
            failure: None,
        };
        let filled = fill(&mut parts);
        let written = parts.failure.take().map_or(filled, Err);
        let written = written.and_then(|()| parts.finish());
        if let (Err(_), Some(upload)) = (&written, &mut parts.upload) {
            // If this fails too, the parts stay until a lifecycle rule of the bucket removes them.
            let _left = self.runtime.block_on(upload.abort());
        }
        written
    }

    fn delete(&self, names: &[String]) -> Result<()> {
        // The locked objects of one folder must not use up the attempts of another.
        let mut folders = names.chunk_by(|a, b| a.split('/').nth(1) == b.split('/').nth(1));
        folders.try_for_each(|it| self.delete_unlocked(it))
    }
}

impl ballots::Registers for Store {
    fn set(&self, name: &str, bytes: Bytes) -> Result<()> {
        self.run("write", name, self.put(name, bytes))
    }

    fn get(&self, name: &str) -> Result<Option<Bytes>> {
        match self.read(name, None) {
            Err(error) if error.kind == Kind::Missing => Ok(None),
            read => read.map(Some),
        }
    }

    fn names(&self, folder: &str) -> Result<Vec<String>> {
        self.names_in(folder)
    }

    fn remove(&self, names: &[String]) -> Result<()> {
        self.delete(names)
    }
}

/// Writes an object in parts of equal size, or in one request if it is small.
struct Parts<'a> {
    store: &'a Store,
    name: &'a str,
    buffer: Vec<u8>,
    upload: Option<Box<dyn MultipartUpload>>,
    /// The store's error, which a writer cannot return.
    failure: Option<ArchiveError>,
}

impl Parts<'_> {
    fn send(&mut self) -> Result<()> {
        let (store, path) = (self.store, Path::from(self.name));
        store.check_space(self.buffer.len())?;
        store.run("write", self.name, async {
            let upload = match self.upload.take() {
                Some(upload) => upload,
                None => store.inner.put_multipart(&path).await?,
            };
            let part = std::mem::take(&mut self.buffer);
            self.upload.insert(upload).put_part(part.into()).await
        })
    }

    fn finish(&mut self) -> Result<()> {
        if self.upload.is_some() && !self.buffer.is_empty() {
            self.send()?;
        }
        match &mut self.upload {
            Some(upload) => self
                .store
                .run("write", self.name, upload.complete())
                .map(drop),
            None => self
                .store
                .create_once(self.name, std::mem::take(&mut self.buffer).into()),
        }
    }
}

impl Write for Parts<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.failure.is_none() && self.buffer.len() == PART_BYTES {
            self.failure = self.send().err();
        }
        if self.failure.is_some() {
            return Err(io::Error::other("the store has failed"));
        }
        let count = bytes.len().min(PART_BYTES - self.buffer.len());
        self.buffer.extend_from_slice(&bytes[..count]);
        Ok(count)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
