//! Certificates that a member makes for itself, and keeps (T-07).

use rcgen::{CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose};
use rusd_settings::{KeyPair, SelfSigned};
use std::error::Error;
use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use std::time::{Duration, SystemTime};
use tracing::info;

const YEAR: Duration = Duration::from_secs(365 * 24 * 60 * 60);
/// Dates in certificates end with the year 9999.
const YEARS_MAX: u32 = 5000;

/// Makes the files unless both are there.
pub(super) fn provide(wanted: &SelfSigned, files: &KeyPair) -> Result<(), String> {
    let exists = |path: &Path| {
        let found = path.try_exists();
        found.map_err(|error| format!("cannot make or read {}: {error}", path.display()))
    };
    if !(exists(&files.cert_file)? && exists(&files.key_file)?) {
        let path = files.cert_file.display();
        make(wanted, files).map_err(|error| format!("cannot make {path}: {error}"))?;
        info!(%path, "created cert file");
    }
    Ok(())
}

fn make(SelfSigned { hosts, years }: &SelfSigned, files: &KeyPair) -> Result<(), Box<dyn Error>> {
    let mut params = CertificateParams::new(hosts.clone())?;
    params.distinguished_name = DistinguishedName::new();
    params
        .distinguished_name
        .push(DnType::OrganizationName, "etcd");
    params.not_before = SystemTime::now().into();
    params.not_after = params.not_before + YEAR * YEARS_MAX.min(*years);
    params.extended_key_usages = vec![
        ExtendedKeyUsagePurpose::ServerAuth,
        ExtendedKeyUsagePurpose::ClientAuth,
    ];
    let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P521_SHA512)?;
    // The certificate goes first and comes last, so that no crash leaves two files that do not belong together.
    if files.cert_file.exists() {
        fs::remove_file(&files.cert_file)?;
    }
    write(&files.key_file, &key.serialize_pem())?;
    Ok(write(&files.cert_file, &params.self_signed(&key)?.pem())?)
}

/// Whole or not at all, and for the owner alone.
fn write(path: &Path, text: &str) -> io::Result<()> {
    let (dir, draft) = (path.with_file_name(""), path.with_extension("new"));
    fs::create_dir_all(&dir)?;
    let mut file = File::options()
        .write(true)
        .create(true)
        .truncate(true)
        .mode(0o600)
        .open(&draft)?;
    file.write_all(text.as_bytes())?;
    file.sync_all()?;
    fs::rename(draft, path)?;
    File::open(dir)?.sync_all()
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn a_key_that_cannot_be_examined_costs_no_certificate() {
        let dir = tempfile::tempdir().unwrap();
        let [cert_file, key_file] = ["cert.pem", "key.pem"].map(|it| dir.path().join(it));
        fs::write(&cert_file, "kept").unwrap();
        std::os::unix::fs::symlink(&key_file, &key_file).unwrap();
        let (files, hosts) = (
            KeyPair {
                cert_file,
                key_file,
            },
            Vec::new(),
        );
        assert!(provide(&SelfSigned { hosts, years: 1 }, &files).is_err());
        assert_eq!(fs::read(&files.cert_file).unwrap(), b"kept");
    }
}
