//! Configures the S3 client from the URL and the `AWS_*` variables.

use super::bucket::{Clients, Setup};
use super::checksum::Signer;
use crate::location::{self, is_word};
use crate::{ArchiveError, Result};
use object_store::CredentialProvider;
use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey as Key, AwsAuthorizer, AwsCredential};
use object_store::client::HttpRequest;
use std::sync::{Arc, Weak};

const SECRETS: [&str; 4] = [
    "AWS_ACCESS_KEY_ID",
    "AWS_SECRET_ACCESS_KEY",
    "AWS_SESSION_TOKEN",
    "AWS_SSE_CUSTOMER_KEY_BASE64",
];

pub(super) fn open(setup: &mut Setup<'_>) -> Result<Clients> {
    let bucket = setup.bucket;
    let has = |names: [&str; 2]| names.iter().all(|it| setup.variables.contains_key(*it));
    setup.require_credentials(
        has(["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"])
            || has(["AWS_WEB_IDENTITY_TOKEN_FILE", "AWS_ROLE_ARN"]),
    )?;
    for name in SECRETS {
        setup.add_secret(name, setup.get(&[name]))?;
    }
    let endpoint = setup.endpoint(&["AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL", "AWS_ENDPOINT"])?;
    let region = bucket.region.clone();
    let region = region.or_else(|| setup.get(&["AWS_REGION", "AWS_DEFAULT_REGION"]));
    let region = region.unwrap_or_else(|| "us-east-1".to_owned());
    if !is_word(&region) {
        return Err(ArchiveError::settings(format!(
            "{region:?} is not the name of a region"
        )));
    }
    let (options, connector) =
        setup.http(endpoint.as_deref(), setup.get(&["AWS_ROLE_ARN"]).is_some())?;
    let mut builder = AmazonS3Builder::new()
        .with_client_options(options)
        .with_http_connector(connector);
    for (key, value) in setup.settings() {
        builder = builder.with_config(key, value);
    }
    let style = setup.get(&["AWS_VIRTUAL_HOSTED_STYLE_REQUEST"]);
    let is_virtual = bucket
        .path_style
        .map_or(style.as_deref() == Some("true"), |it| !it);
    if let Some(mut endpoint) = endpoint {
        // For virtual-hosted requests, the client expects the bucket in the endpoint.
        if is_virtual {
            endpoint =
                location::endpoint(&endpoint.replacen("://", &format!("://{}.", bucket.name), 1))?;
        }
        builder = builder.with_config(Key::S3Endpoint, endpoint);
    }
    let client = builder
        .with_bucket_name(&bucket.name)
        .with_region(&region)
        .with_virtual_hosted_style_request(is_virtual)
        .with_retry(setup.retries())
        .build()
        .map_err(|error| setup.invalid(&error))?;
    let credentials = Arc::downgrade(client.credentials());
    setup.contact.signer.get_or_init(|| {
        Box::new(Version4 {
            credentials,
            region,
        })
    });
    // A directory bucket of S3 Express lists in any order.
    let is_ordered = !["--x-s3", "--xa-s3"]
        .iter()
        .any(|it| bucket.name.ends_with(it));
    Ok((
        Box::new(client.clone()),
        is_ordered.then(|| Box::new(client) as _),
    ))
}

/// AWS Signature Version 4.
#[derive(Debug)]
struct Version4 {
    credentials: Weak<dyn CredentialProvider<Credential = AwsCredential>>,
    region: String,
}

#[async_trait::async_trait]
impl Signer for Version4 {
    async fn sign(&self, request: &mut HttpRequest) -> object_store::Result<()> {
        let Some(credentials) = self.credentials.upgrade() else {
            return Ok(());
        };
        let credential = credentials.get_credential().await?;
        let digest = request.headers().get("x-amz-content-sha256");
        AwsAuthorizer::new(&credential, "s3", &self.region)
            .with_sign_payload(digest.is_none_or(|it| it != "UNSIGNED-PAYLOAD"))
            .try_authorize(request, None)
    }
}
