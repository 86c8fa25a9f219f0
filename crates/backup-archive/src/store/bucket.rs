//! Opens the client of a bucket, from the URL and its cloud's environment variables. The URL wins.

use super::https::Connector;
pub(super) use super::transfer::Contact;
use super::{Access, describe};
use crate::location::{self, Bucket, Cloud};
use crate::{ArchiveError, Result};
use object_store::list::PaginatedListStore;
use object_store::path::Path;
use object_store::prefix::PrefixStore;
use object_store::{BackoffConfig, ClientOptions, ObjectStore, RetryConfig};
use rusd_command_line::FileKind;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use std::collections::BTreeMap;
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

/// The variables that name a file which `object_store` reads itself.
const CREDENTIAL_FILES: [&str; 6] = [
    "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE",
    "AWS_WEB_IDENTITY_TOKEN_FILE",
    "AZURE_FEDERATED_TOKEN_FILE",
    "GOOGLE_APPLICATION_CREDENTIALS",
    "GOOGLE_SERVICE_ACCOUNT",
    "GOOGLE_SERVICE_ACCOUNT_PATH",
];

/// What a client is built from.
pub(super) struct Setup<'a> {
    pub bucket: &'a Bucket,
    pub contact: Arc<Contact>,
    pub variables: BTreeMap<String, String>,
    /// Texts that no error may contain.
    pub secrets: Vec<String>,
    access: Access,
}

/// A client, and the same for pages if the bucket lists names in order.
pub(super) type Clients = (Box<dyn ObjectStore>, Option<Box<dyn PaginatedListStore>>);

pub(super) fn open(
    bucket: &Bucket,
    (access, contact): (Access, Arc<Contact>),
    variables: impl Iterator<Item = (String, String)>,
) -> Result<super::Opened> {
    // A value that was read from a file often ends with a newline.
    let variables = variables.map(|(name, value)| (name, value.trim().to_owned()));
    let mut setup = Setup {
        bucket,
        contact,
        variables: variables.filter(|(_, value)| !value.is_empty()).collect(),
        secrets: Vec::new(),
        access,
    };
    setup.check_credential_files()?;
    let (client, pages) = match bucket.cloud {
        Cloud::S3 => super::s3::open(&mut setup),
        #[cfg(feature = "azure")]
        Cloud::Azure => super::azure::open(&mut setup),
        #[cfg(feature = "gcs")]
        Cloud::Google => super::gcs::open(&mut setup),
        #[cfg(not(all(feature = "azure", feature = "gcs")))]
        cloud => Err(cloud.not_built()),
    }?;
    let prefix = Path::from_url_path(&bucket.prefix).map_err(ArchiveError::settings)?;
    let pager = pages.map(|it| (it, format!("{prefix}/").trim_start_matches('/').to_owned()));
    Ok((
        Box::new(PrefixStore::new(client, prefix)),
        pager,
        setup.secrets,
    ))
}

impl Setup<'_> {
    /// The first of these variables that is set.
    pub fn get(&self, names: &[&str]) -> Option<String> {
        names.iter().find_map(|it| self.variables.get(*it)).cloned()
    }

    /// The variables that `object_store` knows for this cloud.
    pub fn settings<K: FromStr>(&self) -> impl Iterator<Item = (K, &String)> {
        let prefix = self.bucket.cloud.variable_prefix();
        let own = self
            .variables
            .iter()
            .filter(move |it| it.0.starts_with(prefix));
        own.filter_map(|(name, value)| Some((name.to_ascii_lowercase().parse().ok()?, value)))
    }

    fn check_credential_files(&self) -> Result<()> {
        let prefix = self.bucket.cloud.variable_prefix();
        for name in CREDENTIAL_FILES.iter().filter(|it| it.starts_with(prefix)) {
            if let Some(path) = self.get(&[name]) {
                let failed =
                    |error| ArchiveError::settings(format!("cannot read {name} {path}: {error}"));
                FileKind::Key.check_size(&path).map_err(failed)?;
            }
        }
        Ok(())
    }

    /// Keeps a credential out of errors. The client panics on one that does not fit into a header.
    pub(crate) fn add_secret(&mut self, name: &str, value: Option<String>) -> Result<()> {
        if value
            .as_ref()
            .is_some_and(|it| !it.bytes().all(|it| it.is_ascii_graphic()))
        {
            return Err(ArchiveError::settings(format!(
                "{name} contains a space or a character that is not ASCII"
            )));
        }
        self.secrets.extend(value);
        Ok(())
    }

    /// Without explicit credentials, each client would ask the metadata service of the instance or the container.
    pub(crate) fn require_credentials(&self, is_explicit: bool) -> Result<()> {
        if is_explicit || self.bucket.instance_credentials {
            return Ok(());
        }
        let (cloud, variables) = self.bucket.cloud.credentials();
        Err(ArchiveError::settings(format!(
            "there are no {cloud} credentials: set {variables}, or add instance-credentials=true to the URL to ask \
             the cloud's metadata service"
        )))
    }

    /// The endpoint of the URL, or else of these variables.
    pub fn endpoint(&self, names: &[&str]) -> Result<Option<String>> {
        let endpoint = self.bucket.endpoint.clone().or_else(|| self.get(names));
        endpoint.as_deref().map(location::endpoint).transpose()
    }

    /// Tokens come from a public service, which the CA file may not cover.
    pub fn http(
        &self,
        endpoint: Option<&str>,
        fetches_tokens: bool,
    ) -> Result<(ClientOptions, Connector)> {
        let cloud = self.bucket.cloud;
        let bundle = self.get(&["AWS_CA_BUNDLE"]).filter(|_| cloud == Cloud::S3);
        let ca_file = self.bucket.ca_file.clone().or(bundle);
        let is_plain = endpoint.is_some_and(|it| it.starts_with("http:"));
        // Requests time out on a lack of progress instead.
        let options = ClientOptions::new()
            .with_timeout_disabled()
            .with_allow_http(is_plain)
            .with_no_system_certificates((is_plain || ca_file.is_some()) && !fetches_tokens);
        let connector = Connector {
            trusted: trusted(ca_file)?,
            contact: self.contact.clone(),
            access: self.access,
        };
        Ok((options, connector))
    }

    pub fn retries(&self) -> RetryConfig {
        // Google allows one write a second to a name. The pauses are random, but none is shorter than the first.
        let (max_retries, first_ms, seconds) = match self.access {
            Access::Upload => (4, 400, 60),
            Access::Restore => (3_000, 100, 300),
        };
        RetryConfig {
            backoff: BackoffConfig {
                init_backoff: Duration::from_millis(first_ms),
                max_backoff: Duration::from_secs(2),
                ..BackoffConfig::default()
            },
            max_retries,
            retry_timeout: Duration::from_secs(seconds),
        }
    }

    /// The error of a builder.
    pub fn invalid(&self, error: &object_store::Error) -> ArchiveError {
        let (prefix, reason) = (
            self.bucket.cloud.variable_prefix(),
            describe(error, &self.secrets),
        );
        ArchiveError::settings(format!("{reason}: check the {prefix}* variables"))
    }
}

fn trusted(ca_file: Option<String>) -> Result<Vec<CertificateDer<'static>>> {
    let Some(path) = ca_file else {
        return Ok(Vec::new());
    };
    let failed = |reason: String| {
        ArchiveError::settings(format!("cannot read the CA file {path}: {reason}"))
    };
    let pem = FileKind::Tls
        .read(&path)
        .map_err(|error| failed(error.to_string()))?;
    // As in the system's bundle, a malformed certificate is skipped if there are others.
    let all: Vec<_> = CertificateDer::pem_slice_iter(&pem).flatten().collect();
    match all
        .iter()
        .any(|der| rusd_x509::Certificate::parse(der).is_ok())
    {
        true => Ok(all),
        false => rusd_x509::certificates(&pem).map_err(failed),
    }
}
