//! Creates the chart's Secrets inside the cluster. A CA, a token and a password are never replaced.

use super::kubernetes::Kubernetes;
use crate::Result;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use rand::distr::{Alphanumeric, SampleString};
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, DnValue,
    ExtendedKeyUsagePurpose, IsCa, Issuer, KeyIdMethod, KeyPair, KeyUsagePurpose,
};
use serde::Deserialize;
use serde_json::{Map, Value, json};
use std::error::Error;
use std::time::{Duration, SystemTime};

const VALIDITY: Duration = Duration::from_secs(3650 * 24 * 60 * 60);
/// This node's clock may be ahead, and correcting it replaces no CA.
const BACKDATING: Duration = Duration::from_secs(365 * 24 * 60 * 60);
const RANDOM_CHARACTERS: usize = 32;
/// The annotation with the DNS names of a certificate.
const NAMES: &str = "rusd/names";

/// The value of `--secrets`.
#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Wanted {
    labels: Map<String, Value>,
    annotations: Map<String, Value>,
    random: Vec<Random>,
    authorities: Vec<Authority>,
}

#[derive(Deserialize)]
struct Random {
    secret: String,
    key: String,
}

#[derive(Deserialize)]
struct Authority {
    /// Also its common name.
    secret: String,
    certificates: Vec<Leaf>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Leaf {
    secret: String,
    common_name: String,
    names: Vec<String>,
    addresses: Vec<String>,
}

type Issued = std::result::Result<Value, Box<dyn Error>>;

fn parameters(
    common_name: &str,
    hosts: Vec<String>,
) -> std::result::Result<CertificateParams, rcgen::Error> {
    let mut params = CertificateParams::new(hosts)?;
    params.distinguished_name = DistinguishedName::new();
    // Issuer names are compared as bytes, and this is the encoding of the CAs that the chart 1.0.0 has generated.
    let name = DnValue::PrintableString(common_name.try_into()?);
    params.distinguished_name.push(DnType::CommonName, name);
    params.not_before = (SystemTime::now() - BACKDATING).into();
    params.not_after = params.not_before + BACKDATING + VALIDITY;
    Ok(params)
}

fn new_authority(name: &str) -> Issued {
    let (mut params, key) = (parameters(name, Vec::new())?, KeyPair::generate()?);
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    let certificate = params.self_signed(&key)?.pem();
    Ok(
        json!({"tls.crt": STANDARD.encode(certificate), "tls.key": STANDARD.encode(key.serialize_pem())}),
    )
}

/// `ca` is the data of the Secret `name`.
fn issue(leaf: &Leaf, name: &str, ca: &Value) -> Issued {
    let field = |key: &str| STANDARD.decode(ca[key].as_str().unwrap_or_default());
    let chain = rusd_x509::certificates(&field("tls.crt")?)?;
    let der = chain.first().ok_or("tls.crt has no certificate")?;
    let subject = rusd_x509::Certificate::parse(der)
        .map_err(|error| format!("tls.crt is malformed: {error:?}"))?;
    if subject.common_name() != name {
        return Err(format!("its subject is {}, not CN={name}", subject.subject_text()).into());
    }
    let (mut issuer, signer) = (
        parameters(name, Vec::new())?,
        KeyPair::from_pem(&String::from_utf8(field("tls.key")?)?)?,
    );
    let mut params = parameters(
        &leaf.common_name,
        [&leaf.names[..], &leaf.addresses].concat(),
    )?;
    params.is_ca = IsCa::ExplicitNoCa;
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    params.extended_key_usages = vec![
        ExtendedKeyUsagePurpose::ServerAuth,
        ExtendedKeyUsagePurpose::ClientAuth,
    ];
    // Strict verifiers, such as Python's, need the CA's key identifier. A CA of the chart 1.0.0 derives it differently.
    if let Some(id) = subject.key_id() {
        issuer.key_identifier_method = KeyIdMethod::PreSpecified(id.to_vec());
        params.use_authority_key_identifier_extension = true;
    }
    let key = KeyPair::generate()?;
    let certificate = params.signed_by(&key, &Issuer::new(issuer, signer))?.pem();
    Ok(json!({
        "ca.crt": ca["tls.crt"], "tls.crt": STANDARD.encode(certificate),
        "tls.key": STANDARD.encode(key.serialize_pem()),
    }))
}

/// Returns the Secret, after creating it with the data of `make` if it is missing.
async fn ensure(
    api: &Kubernetes,
    wanted: &Wanted,
    (name, names): (&str, &str),
    make: impl FnOnce() -> Result<Value>,
) -> Result<Value> {
    // Argo CD and Helm would delete a Secret whose name was in an earlier manifest.
    let mut kept = json!({
        "argocd.argoproj.io/sync-options": "Prune=false", "argocd.argoproj.io/compare-options": "IgnoreExtraneous",
        "helm.sh/resource-policy": "keep",
    });
    let path = api.core("secrets", name);
    if let Some(secret) = api.get(&path).await? {
        let mut missing = kept.as_object().cloned().unwrap_or_default();
        missing.retain(|key, _| secret["metadata"]["annotations"][key].is_null());
        if !missing.is_empty() {
            api.patch(&path, &json!({"metadata": {"annotations": missing}}))
                .await?;
        }
        return Ok(secret);
    }
    for (key, value) in &wanted.annotations {
        kept[key] = value.clone();
    }
    if !names.is_empty() {
        kept[NAMES] = names.into();
    }
    let data = make()?;
    let kind = if data["tls.crt"].is_null() {
        "Opaque"
    } else {
        "kubernetes.io/tls"
    };
    let metadata = json!({"name": name, "labels": wanted.labels, "annotations": kept});
    api.create(
        &api.core("secrets", ""),
        &json!({"metadata": metadata, "type": kind, "data": data}),
    )
    .await?;
    eprintln!("Created the Secret {name}.");
    // Another hook may have been first.
    let secret = api.get(&path).await?;
    secret.ok_or_else(|| format!("the new Secret {name} was deleted at once: stop what deletes it"))
}

/// A new CA would lock out every client and member that has a certificate of the old one.
async fn check_not_lost(api: &Kubernetes, ca: &str, certificates: &[Leaf]) -> Result<()> {
    let exists = async |name: &str| {
        api.get(&api.core("secrets", name))
            .await
            .map(|it| it.is_some())
    };
    for Leaf { secret, .. } in certificates {
        if exists(secret).await? && !exists(ca).await? {
            return Err(format!(
                "the Secret {ca} is missing, but its certificate {secret} exists: restore the CA, or set \
                 existingSecret. To replace the CA, delete the Secrets of its certificates too"
            ));
        }
    }
    Ok(())
}

/// A certificate is issued again if its Secret is gone, or its names or its CA have changed.
pub(super) async fn provide(api: &Kubernetes, wanted: &Wanted) -> Result<()> {
    for Random { secret, key } in &wanted.random {
        let value = Alphanumeric.sample_string(&mut rand::rng(), RANDOM_CHARACTERS);
        ensure(api, wanted, (secret, ""), || {
            Ok(json!({key: STANDARD.encode(value)}))
        })
        .await?;
    }
    for Authority {
        secret: name,
        certificates,
    } in &wanted.authorities
    {
        check_not_lost(api, name, certificates).await?;
        let make = || {
            new_authority(name).map_err(|error| format!("cannot generate the CA {name}: {error}"))
        };
        let ca = ensure(api, wanted, (name, ""), make).await?;
        for leaf in certificates {
            let (secret, names) = (&leaf.secret, leaf.names.join(","));
            let make = || {
                issue(leaf, name, &ca["data"]).map_err(|error| {
                    format!(
                        "cannot issue {secret} with the Secret {name}: {error}. For a CA of your own, set \
                         existingSecret or issuerRef"
                    )
                })
            };
            let old = ensure(api, wanted, (secret, &names), make).await?;
            let old_names = old["metadata"]["annotations"][NAMES]
                .as_str()
                .unwrap_or_default();
            if old_names != names || old["data"]["ca.crt"] != ca["data"]["tls.crt"] {
                let patch = json!({"metadata": {"annotations": {NAMES: names}}, "data": make()?});
                api.patch(&api.core("secrets", secret), &patch).await?;
                eprintln!("Issued the certificate {secret} again.");
            }
        }
    }
    Ok(())
}
