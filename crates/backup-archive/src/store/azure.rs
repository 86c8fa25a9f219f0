//! Configures the client of Azure Blob Storage from the URL and the `AZURE_*` variables.

use super::bucket::{Clients, Setup};
use super::checksum::Signer;
use crate::{ArchiveError, Result};
use object_store::CredentialProvider;
use object_store::azure::{
    AzureAuthorizer, AzureConfigKey as Key, AzureCredential, MicrosoftAzureBuilder,
};
use object_store::client::HttpRequest;
use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

const ACCOUNT: &str = "AZURE_STORAGE_ACCOUNT_NAME";
const ENDPOINT: &str = "AZURE_STORAGE_ENDPOINT";

/// The kinds of credential in order of preference, with the settings that each needs.
#[rustfmt::skip]
const CREDENTIALS: [(&str, &[Key]); 5] = [
    ("bearer_token", &[Key::Token]),
    ("access_key", &[Key::AccessKey]),
    ("sas_token", &[Key::SasKey]),
    ("workload_identity", &[Key::ClientId, Key::AuthorityId, Key::FederatedTokenFile]),
    ("client_secret", &[Key::ClientId, Key::AuthorityId, Key::ClientSecret]),
];

pub(super) fn open(setup: &mut Setup<'_>) -> Result<Clients> {
    translate_variables(setup);
    let account = setup
        .bucket
        .account
        .clone()
        .or_else(|| setup.get(&[ACCOUNT]));
    let account =
        account.filter(|it| !it.is_empty() && it.bytes().all(|it| it.is_ascii_alphanumeric()));
    let account = account.ok_or_else(|| {
        ArchiveError::settings(
            "the Azure storage account is missing, or has other characters than letters and digits: add account=NAME \
             to the URL, or set AZURE_STORAGE_ACCOUNT",
        )
    })?;
    let has = |key: &Key| setup.settings::<Key>().any(|it| it.0 == *key);
    let kind = CREDENTIALS
        .iter()
        .find(|it| it.1.iter().all(has))
        .map(|it| it.0);
    setup.require_credentials(kind.is_some())?;
    let endpoint = setup.endpoint(&[ENDPOINT, "AZURE_ENDPOINT"])?;
    let (options, connector) = setup.http(endpoint.as_deref(), has(&Key::AuthorityId))?;
    let mut builder = MicrosoftAzureBuilder::new()
        .with_client_options(options)
        .with_http_connector(connector);
    for (key, value) in setup.settings() {
        builder = builder.with_config(key, value);
    }
    for key in [
        Key::AccessKey,
        Key::SasKey,
        Key::Token,
        Key::ClientSecret,
        Key::EncryptionKey,
    ] {
        setup.add_secret(
            &key.as_ref().to_ascii_uppercase(),
            builder.get_config_value(&key),
        )?;
    }
    if let Some(endpoint) = endpoint {
        builder = builder.with_endpoint(endpoint);
    }
    let client = builder
        .with_config(Key::CredentialType, kind.unwrap_or("managed_identity"))
        // That mode would ignore the endpoint.
        .with_use_emulator(false)
        .with_account(&account)
        .with_container_name(&setup.bucket.name)
        .with_retry(setup.retries())
        .build()
        .map_err(|error| setup.invalid(&error))?;
    if kind == Some("access_key") {
        let credentials = Arc::downgrade(client.credentials());
        setup.contact.signer.get_or_init(|| {
            Box::new(SharedKey {
                credentials,
                account,
            })
        });
    }
    Ok((Box::new(client.clone()), Some(Box::new(client))))
}

/// Gives the variables of Azure's own tools the names that `object_store` knows.
fn translate_variables(setup: &mut Setup<'_>) {
    let text = setup
        .get(&["AZURE_STORAGE_CONNECTION_STRING"])
        .unwrap_or_default();
    let fields = text.split(';').filter_map(|it| it.split_once('='));
    let fields: BTreeMap<_, _> = fields
        .map(|it| (it.0.trim().to_ascii_lowercase(), it.1.trim()))
        .collect();
    let field = |name: &str| {
        fields
            .get(name)
            .filter(|it| !it.is_empty())
            .map(|it| (*it).to_owned())
    };
    let account = setup
        .get(&[ACCOUNT, "AZURE_STORAGE_ACCOUNT"])
        .or(field("accountname"));
    let host = setup
        .bucket
        .account
        .as_ref()
        .or(account.as_ref())
        .zip(field("endpointsuffix"));
    let endpoint = host.map(|(account, suffix)| format!("https://{account}.blob.{suffix}"));
    let key = setup.get(&["AZURE_STORAGE_KEY"]).or(field("accountkey"));
    for (name, value) in [
        (ACCOUNT, account),
        (ENDPOINT, field("blobendpoint").or(endpoint)),
        ("AZURE_STORAGE_ACCOUNT_KEY", key),
        ("AZURE_STORAGE_SAS_TOKEN", field("sharedaccesssignature")),
        ("AZURE_IDENTITY_ENDPOINT", setup.get(&["IDENTITY_ENDPOINT"])),
    ] {
        if let Some(value) = value {
            setup.variables.entry(name.to_owned()).or_insert(value);
        }
    }
}

/// The signature with an account key. The other credentials do not cover headers.
#[derive(Debug)]
struct SharedKey {
    credentials: Weak<dyn CredentialProvider<Credential = AzureCredential>>,
    account: String,
}

#[async_trait::async_trait]
impl Signer for SharedKey {
    async fn sign(&self, request: &mut HttpRequest) -> object_store::Result<()> {
        let Some(credentials) = self.credentials.upgrade() else {
            return Ok(());
        };
        let credential = credentials.get_credential().await?;
        AzureAuthorizer::new(&credential, &self.account).try_authorize(request)
    }
}
