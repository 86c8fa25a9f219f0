//! Configures the S3 client from the URL and the `AWS_*` variables. The URL wins.

use super::Access;
use super::https::Connector;
pub(super) use super::transfer::Contact;
use crate::location::{self, Bucket, is_word};
use crate::{ArchiveError, Result};
use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey as Key};
use object_store::path::Path;
use object_store::prefix::PrefixStore;
use object_store::{BackoffConfig, ClientOptions, ObjectStore, RetryConfig};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

const SECRETS: [&str; 4] = [
    "AWS_ACCESS_KEY_ID",
    "AWS_SECRET_ACCESS_KEY",
    "AWS_SESSION_TOKEN",
    "AWS_SSE_CUSTOMER_KEY_BASE64",
];

type Variables = BTreeMap<String, String>;

/// The client, and the secrets that it was given.
pub(super) fn open(
    bucket: &Bucket,
    (access, contact): (Access, Arc<Contact>),
    variables: impl Iterator<Item = (String, String)>,
) -> Result<(Box<dyn ObjectStore>, Vec<String>)> {
    // A value that was read from a file often ends with a newline.
    let variables = variables.map(|(name, value)| (name, value.trim().to_owned()));
    let variables: Variables = variables
        .filter(|(name, value)| name.starts_with("AWS_") && !value.is_empty())
        .collect();
    check_credentials(bucket, &variables)?;
    let get = |names: &[&str]| names.iter().find_map(|name| variables.get(*name)).cloned();
    let endpoint = bucket.endpoint.clone();
    let endpoint =
        endpoint.or_else(|| get(&["AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL", "AWS_ENDPOINT"]));
    let endpoint = endpoint.as_deref().map(location::endpoint).transpose()?;
    let region = bucket.region.clone();
    let region = region.or_else(|| get(&["AWS_REGION", "AWS_DEFAULT_REGION"]));
    let region = region.unwrap_or_else(|| "us-east-1".to_owned());
    if !is_word(&region) {
        return Err(ArchiveError::settings(format!(
            "{region:?} is not the name of a region"
        )));
    }
    let is_plain = endpoint.as_ref().is_some_and(|it| it.starts_with("http:"));
    let ca_file = bucket.ca_file.clone().or_else(|| get(&["AWS_CA_BUNDLE"]));
    // A web identity is exchanged at a public service, which the CA file may not cover.
    let skips_system_cas = (is_plain || ca_file.is_some()) && get(&["AWS_ROLE_ARN"]).is_none();
    // Requests time out on a lack of progress instead.
    let options = ClientOptions::new().with_timeout_disabled();
    let options = options.with_allow_http(is_plain);
    let options = options.with_no_system_certificates(skips_system_cas);
    let mut builder = AmazonS3Builder::new()
        .with_client_options(options)
        .with_http_connector(Connector {
            trusted: trusted(ca_file)?,
            contact,
            access,
        });
    for (name, value) in &variables {
        if let Ok(key) = name.to_ascii_lowercase().parse::<Key>() {
            builder = builder.with_config(key, value);
        }
    }
    let is_virtual = bucket.path_style.map(|it| !it);
    let is_virtual = is_virtual
        .unwrap_or(get(&["AWS_VIRTUAL_HOSTED_STYLE_REQUEST"]).is_some_and(|it| it == "true"));
    if let Some(endpoint) = endpoint {
        // For virtual-hosted requests, the client expects the bucket in the endpoint.
        let with_bucket =
            || location::endpoint(&endpoint.replacen("://", &format!("://{}.", bucket.name), 1));
        let endpoint = if is_virtual {
            with_bucket()?
        } else {
            endpoint.clone()
        };
        builder = builder.with_config(Key::S3Endpoint, endpoint);
    }
    let client = builder
        .with_bucket_name(&bucket.name)
        .with_region(region)
        .with_virtual_hosted_style_request(is_virtual)
        .with_retry(retries(access))
        .build();
    let secrets: Vec<String> = SECRETS.iter().filter_map(|name| get(&[name])).collect();
    let client =
        client.map_err(|error| ArchiveError::settings(super::describe(&error, &secrets)))?;
    let prefix = Path::from_url_path(&bucket.prefix).map_err(ArchiveError::settings)?;
    Ok((Box::new(PrefixStore::new(client, prefix)), secrets))
}

/// Without a key or a web identity the client would ask the metadata service of the instance or the container.
fn check_credentials(bucket: &Bucket, variables: &Variables) -> Result<()> {
    let has = |names: [&str; 2]| names.iter().all(|name| variables.contains_key(*name));
    let is_explicit = has(["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"])
        || has(["AWS_WEB_IDENTITY_TOKEN_FILE", "AWS_ROLE_ARN"]);
    if !is_explicit && !bucket.instance_credentials {
        return Err(ArchiveError::settings(
            "there are no S3 credentials: set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or add \
             instance-credentials=true to the URL to ask the cloud's metadata service",
        ));
    }
    // The client panics on a value that does not fit into a header.
    let is_invalid = |name: &&str| {
        let value = variables.get(*name);
        value.is_some_and(|value| !value.bytes().all(|it| it.is_ascii_graphic()))
    };
    match SECRETS.into_iter().find(is_invalid) {
        Some(name) => Err(ArchiveError::settings(format!(
            "{name} contains a space or a character that is not ASCII"
        ))),
        None => Ok(()),
    }
}

fn trusted(ca_file: Option<String>) -> Result<Vec<CertificateDer<'static>>> {
    let Some(path) = ca_file else {
        return Ok(Vec::new());
    };
    let failed = |reason: String| {
        ArchiveError::settings(format!("cannot read the CA file {path}: {reason}"))
    };
    let pem = std::fs::read(&path).map_err(|error| failed(error.to_string()))?;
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

fn retries(access: Access) -> RetryConfig {
    let (max_retries, seconds) = match access {
        Access::Upload => (4, 60),
        Access::Restore => (3_000, 300),
    };
    RetryConfig {
        backoff: BackoffConfig {
            max_backoff: Duration::from_secs(2),
            ..BackoffConfig::default()
        },
        max_retries,
        retry_timeout: Duration::from_secs(seconds),
    }
}
