//! `rusd check-config`: reads the files that a configuration names, and starts nothing.

use super::ServeError;
use crate::node::{InitialRoot, NodeError, signing_keys};
use rusd_net::tls::Endpoints;
use rusd_settings::{AuthToken, Config};

/// Parses the certificates, the keys and root's first password.
/// It creates no file, and opens no port or data directory.
///
/// It fails for a file that would fail a start, and returns a warning for any other invalid file.
pub fn check_files(config: &Config) -> Result<Vec<String>, ServeError> {
    let unused = Endpoints::check(&config.tls, &config.listen)?;
    if let AuthToken::Jwt(options) = &config.auth.token {
        signing_keys(options.clone()).map_err(NodeError::Credentials)?;
    }
    let mut warnings: Vec<_> = unused
        .iter()
        .map(|error| format!("{error}. No listener uses that file"))
        .collect();
    warnings.dedup();
    let root = InitialRoot::load(config).map_err(NodeError::Credentials)?;
    warnings.extend(root.and_then(|it| it.warning()));
    Ok(warnings)
}
