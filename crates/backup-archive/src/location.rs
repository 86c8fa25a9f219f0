//! The URL of an archive. The server and both tools take the same one.

use crate::{ArchiveError, Result};
use std::fmt;
use std::path::PathBuf;
use std::str::FromStr;
use url::Url;

const FORMS: &str =
    "use file:///DIRECTORY, s3://BUCKET/PREFIX, az://CONTAINER/PREFIX or gs://BUCKET/PREFIX";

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

/// The API of a bucket.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Cloud {
    #[default]
    S3,
    Azure,
    Google,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Bucket {
    pub cloud: Cloud,
    /// Azure's storage account.
    pub account: Option<String>,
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

    /// Tells archives apart. It ignores a trailing slash, and the parameters that do not select the archive.
    pub fn fingerprint(&self) -> u32 {
        let text = match &self.place {
            Place::Directory(path) => PathBuf::from_iter(path.components()).display().to_string(),
            Place::Bucket(it) => {
                let [account, endpoint] =
                    [&it.account, &it.endpoint].map(|it| it.as_deref().unwrap_or_default());
                [it.cloud.scheme(), account, endpoint, &it.name, &it.prefix].join(" ")
            }
        };
        crc32c::crc32c(text.as_bytes())
    }
}

impl FromStr for Location {
    type Err = ArchiveError;

    fn from_str(text: &str) -> Result<Self> {
        let invalid =
            |reason: &dyn fmt::Display| ArchiveError::settings(format!("{reason}: {FORMS}"));
        if has_second_place(text) {
            return Err(ArchiveError::settings(
                "the URL is a list, but there is only one archive: give one URL. If the comma, semicolon or space \
                 belongs to the path, write it as %2C, %3B or %20",
            ));
        }
        let url = Url::parse(text)
            .map_err(|error| invalid(&format!("the URL is not valid ({error})")))?;
        let cloud = Cloud::of(url.scheme());
        if !url.username().is_empty() || url.password().is_some() {
            let variables = cloud.unwrap_or_default().credentials().1;
            return Err(ArchiveError::settings(format!(
                "the URL must not contain credentials: set {variables}"
            )));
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
                _ => Place::Bucket(bucket(
                    &url,
                    cloud.ok_or_else(|| invalid(&"the URL has an unknown scheme"))?,
                )?),
            };
        let text = url.to_string();
        Ok(Self { text, place })
    }
}

/// Whether another URL or an absolute path follows a separator. The parser would take it for a part of the first path.
fn has_second_place(text: &str) -> bool {
    let is_separator = |it: char| matches!(it, ',' | ';') || it.is_whitespace();
    let is_place = |part: &str| {
        let scheme = part.split_once(":/").map(|it| it.0);
        part.starts_with('/') || scheme.is_some_and(is_word)
    };
    text.trim().split(is_separator).skip(1).any(is_place)
}

impl Cloud {
    fn of(scheme: &str) -> Option<Self> {
        [Self::S3, Self::Azure, Self::Google]
            .into_iter()
            .find(|it| it.scheme() == scheme)
    }

    fn scheme(self) -> &'static str {
        match self {
            Self::S3 => "s3",
            Self::Azure => "az",
            Self::Google => "gs",
        }
    }

    /// Its cargo feature, and whether this build has that.
    fn feature(self) -> (&'static str, bool) {
        match self {
            Self::S3 => ("s3", cfg!(feature = "s3")),
            Self::Azure => ("azure", cfg!(feature = "azure")),
            Self::Google => ("gcs", cfg!(feature = "gcs")),
        }
    }

    fn parameters(self) -> &'static str {
        match self {
            Self::S3 => "endpoint, region, ca-file, path-style or instance-credentials",
            Self::Azure => "account, endpoint, ca-file or instance-credentials",
            Self::Google => "endpoint, ca-file or instance-credentials",
        }
    }

    /// Its name, and the variables of its simplest credentials.
    pub fn credentials(self) -> (&'static str, &'static str) {
        match self {
            Self::S3 => ("S3", "AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY"),
            Self::Azure => ("Azure", "AZURE_STORAGE_KEY or AZURE_STORAGE_SAS_TOKEN"),
            Self::Google => ("Google Cloud", "GOOGLE_APPLICATION_CREDENTIALS"),
        }
    }

    #[cfg(feature = "s3")]
    pub(crate) fn variable_prefix(self) -> &'static str {
        match self {
            Self::S3 => "AWS_",
            Self::Azure => "AZURE_",
            Self::Google => "GOOGLE_",
        }
    }

    pub(crate) fn not_built(self) -> ArchiveError {
        ArchiveError::not_built(&format!("use {}:// URLs", self.scheme()), self.feature().0)
    }
}

/// Whether a bucket or region can be part of a host name and a header.
pub(crate) fn is_word(text: &str) -> bool {
    !text.is_empty()
        && text
            .bytes()
            .all(|it| it.is_ascii_alphanumeric() || b"._-".contains(&it))
}

fn bucket(url: &Url, cloud: Cloud) -> Result<Bucket> {
    if !cloud.feature().1 {
        return Err(cloud.not_built());
    }
    let name = url
        .host_str()
        .filter(|name| is_word(name) && url.port().is_none());
    let name = name.ok_or_else(|| {
        ArchiveError::settings(format!(
            "the URL names no bucket: use {}://BUCKET/PREFIX?endpoint=https://HOST:PORT",
            cloud.scheme()
        ))
    })?;
    let mut bucket = Bucket {
        cloud,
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
            "account" if cloud == Cloud::Azure => bucket.account = Some(value.to_string()),
            "region" if cloud == Cloud::S3 => bucket.region = Some(value.to_string()),
            "ca-file" => bucket.ca_file = Some(value.to_string()),
            "path-style" if cloud == Cloud::S3 => bucket.path_style = Some(switch()?),
            "instance-credentials" => bucket.instance_credentials = switch()?,
            _ => {
                return Err(ArchiveError::settings(format!(
                    "the URL has the unknown parameter {key:?}: use {}",
                    cloud.parameters()
                )));
            }
        }
        if url.query_pairs().any(|it| it.0 == key && it.1 != value) {
            return Err(ArchiveError::settings(format!(
                "the URL has two values for the parameter {key}: remove one"
            )));
        }
    }
    Ok(bucket)
}

/// Validates and normalizes the URL of a server.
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
            "the store's endpoint is not valid: use http://HOST:PORT or https://HOST:PORT",
        )),
    }
}
