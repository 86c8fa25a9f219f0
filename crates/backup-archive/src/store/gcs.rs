//! Configures the client of Google Cloud Storage from the URL and the `GOOGLE_*` variables.

use super::bucket::{Clients, Setup};
use crate::Result;
use object_store::gcp::{GoogleCloudStorageBuilder, GoogleConfigKey as Key};
use std::path::Path;

const CREDENTIALS: [Key; 4] = [
    Key::ApplicationCredentials,
    Key::ServiceAccount,
    Key::ServiceAccountKey,
    Key::BearerToken,
];
/// What `gcloud auth application-default login` writes below `$HOME`.
const LOGIN_FILE: &str = ".config/gcloud/application_default_credentials.json";

pub(super) fn open(setup: &mut Setup<'_>) -> Result<Clients> {
    let login = setup
        .get(&["HOME"])
        .map(|home| format!("{home}/{LOGIN_FILE}"));
    if let Some(file) = login.filter(|it| Path::new(it).exists()) {
        setup
            .variables
            .entry("GOOGLE_APPLICATION_CREDENTIALS".to_owned())
            .or_insert(file);
    }
    let has = |key: &Key| setup.settings::<Key>().any(|it| it.0 == *key);
    setup.require_credentials(CREDENTIALS.iter().any(has))?;
    let endpoint = setup.endpoint(&["GOOGLE_BASE_URL"])?;
    let (options, connector) =
        setup.http(endpoint.as_deref(), has(&Key::ApplicationCredentials))?;
    setup.add_secret("GOOGLE_BEARER_TOKEN", setup.get(&["GOOGLE_BEARER_TOKEN"]))?;
    // An error would quote a key that was given in place of its path.
    let keys = setup
        .settings::<Key>()
        .filter(|it| it.1.contains("private_key"));
    let keys: Vec<_> = keys.map(|it| it.1.clone()).collect();
    setup.secrets.extend(keys);
    // A batch of deletions needs the JSON API. All other requests use the XML API, and an endpoint may have only that.
    let mut builder = GoogleCloudStorageBuilder::new()
        .with_disable_bulk_delete(true)
        .with_client_options(options)
        .with_http_connector(connector);
    for (key, value) in setup.settings() {
        builder = builder.with_config(key, value);
    }
    if let Some(endpoint) = endpoint {
        builder = builder.with_config(Key::BaseUrl, endpoint);
    }
    let client = builder
        .with_bucket_name(&setup.bucket.name)
        .with_retry(setup.retries())
        .build()
        .map_err(|error| setup.invalid(&error))?;
    Ok((Box::new(client.clone()), Some(Box::new(client))))
}
