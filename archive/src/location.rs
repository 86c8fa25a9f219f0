//! The URL of an archive. The server and both tools take the same one.

use crate::{ArchiveError, Result};
use std::fmt;
use std::path::PathBuf;
use std::str::FromStr;
use url::Url;

const FORMS: &str = "use file:///DIRECTORY or s3://BUCKET/PREFIX";

/// Where an archive is. It contains no credentials.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Location {
    text: String,
    pub(crate) place: Place,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Place {
    Directory(PathBuf),
    Bucket(Bucket),
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Bucket {
    pub name: String,
    /// Percent-encoded.
    pub prefix: String,
    pub endpoint: Option<String>,
    pub region: Option<String>,
    pub ca_file: Option<String>,
    pub path_style: Option<bool>,
    pub instance_credentials: bool,
}

impl fmt::Display for Location {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

/// An error does not repeat the URL, which may contain credentials by mistake.
impl Location {
    /// The directory, if the archive is one.
    pub fn directory(&self) -> Option<&std::path::Path> {
        match &self.place {
            Place::Directory(path) => Some(path),
            Place::Bucket(_) => None,
        }
    }
}

impl FromStr for Location {
    type Err = ArchiveError;

    fn from_str(text: &str) -> Result<Self> {
        let invalid =
            |reason: &dyn fmt::Display| ArchiveError::settings(format!("{reason}: {FORMS}"));
        let url = Url::parse(text)
            .map_err(|error| invalid(&format!("the URL is not valid ({error})")))?;
        if !url.username().is_empty() || url.password().is_some() {
            return Err(ArchiveError::settings(
                "the URL must not contain credentials: set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY",
            ));
        }
        let place =
            match url.scheme() {
                _ if url.fragment().is_some() => return Err(invalid(&"the URL has a fragment")),
                "file" => {
                    let is_plain = text.starts_with("file://") && url.query().is_none();
                    let path = url
                        .to_file_path()
                        .ok()
                        .filter(|path| is_plain && path.parent().is_some());
                    Place::Directory(path.ok_or_else(|| {
                        invalid(&"the URL is not the absolute path of a directory")
                    })?)
                }
                "s3" if !cfg!(feature = "s3") => return Err(without_s3()),
                "s3" => Place::Bucket(bucket(&url)?),
                _ => return Err(invalid(&"the URL has an unknown scheme")),
            };
        let text = url.to_string();
        Ok(Self { text, place })
    }
}

pub(crate) fn without_s3() -> ArchiveError {
    ArchiveError::not_built("use an s3:// URL", "s3")
}

/// Whether a bucket or region can be part of a host name and a header.
pub(crate) fn is_word(text: &str) -> bool {
    !text.is_empty()
        && text
            .bytes()
            .all(|it| it.is_ascii_alphanumeric() || b"._-".contains(&it))
}

fn bucket(url: &Url) -> Result<Bucket> {
    let name = url
        .host_str()
        .filter(|name| is_word(name) && url.port().is_none());
    let name = name.ok_or_else(|| {
        ArchiveError::settings(
            "the URL names no bucket: use s3://BUCKET/PREFIX?endpoint=https://HOST:PORT",
        )
    })?;
    let mut bucket = Bucket {
        name: name.to_owned(),
        prefix: url.path().trim_matches('/').to_owned(),
        ..Bucket::default()
    };
    for (key, value) in url.query_pairs() {
        let switch = || {
            let invalid =
                |_| ArchiveError::settings(format!("the parameter {key} must be true or false"));
            value.parse::<bool>().map_err(invalid)
        };
        match &*key {
            "endpoint" => bucket.endpoint = Some(endpoint(&value)?),
            "region" => bucket.region = Some(value.to_string()),
            "ca-file" => bucket.ca_file = Some(value.to_string()),
            "path-style" => bucket.path_style = Some(switch()?),
            "instance-credentials" => bucket.instance_credentials = switch()?,
            _ => {
                return Err(ArchiveError::settings(format!(
                    "the URL has the unknown parameter {key:?}: use endpoint, region, ca-file, path-style or \
                     instance-credentials"
                )));
            }
        }
    }
    Ok(bucket)
}

/// Validates and normalizes the URL of an S3 server.
pub(crate) fn endpoint(text: &str) -> Result<String> {
    let is_plain = |url: &Url| {
        let is_valid_host = |host: &str| host.starts_with('[') || is_word(host);
        matches!(url.scheme(), "http" | "https")
            && url.host_str().is_some_and(is_valid_host)
            && url
                .path()
                .split('/')
                .all(|part| part.is_empty() || is_word(part))
            && url.username().is_empty()
            && url.password().or(url.query()).or(url.fragment()).is_none()
    };
    match Url::parse(text).ok().filter(is_plain) {
        Some(url) => Ok(url.as_str().trim_end_matches('/').to_owned()),
        None => Err(ArchiveError::settings(
            "the S3 endpoint is not valid: use http://HOST:PORT or https://HOST:PORT",
        )),
    }
}
