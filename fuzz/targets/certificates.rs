//! What TLS reads: a certificate that the other end shows, a bundle of authorities, and revocation lists, a part each.
//!
//! The true authority vouches for no key and no name but those that it has signed.

use super::{Case, Outcome, Target};
use rcgen::{
    BasicConstraints, CertificateParams, CertificateRevocationListParams, CertifiedIssuer, DnType,
    GeneralSubtree, IsCa, KeyIdMethod, KeyPair, NameConstraints, RevokedCertParams,
};
use rusd_net::tls::{Authorities, Certificate, Revocations, Role};
use rustls::pki_types::UnixTime;
use std::sync::LazyLock;

/// See the module.
pub const TARGET: Target = Target {
    name: "certificates",
    corpus: || CORPUS.clone(),
    run,
    cases: 3_000,
};

const AUTHORITY: IsCa = IsCa::Ca(BasicConstraints::Unconstrained);
const NAME: &str = "member";

/// Ed25519 signs without chance, so that a seed repeats a run.
fn key(seed: u8) -> KeyPair {
    let pkcs8 = b"\x30\x2e\x02\x01\0\x30\x05\x06\x03\x2b\x65\x70\x04\x22\x04\x20";
    KeyPair::try_from([&pkcs8[..], &[seed; 32]].concat()).unwrap()
}

fn params(name: &str, is_ca: IsCa) -> CertificateParams {
    let mut params =
        CertificateParams::new(["*.a.test".to_owned(), "10.0.0.1".to_owned()]).unwrap();
    params.distinguished_name.push(DnType::CommonName, name);
    params.name_constraints = (is_ca == AUTHORITY).then(|| NameConstraints {
        permitted_subtrees: vec![
            GeneralSubtree::DnsName("a.test".to_owned()),
            GeneralSubtree::IpAddress("10.0.0.0/8".parse().unwrap()),
        ],
        excluded_subtrees: vec![GeneralSubtree::Rfc822Name("a@a.test".to_owned())],
    });
    params.is_ca = is_ca;
    params
}

static CORPUS: LazyLock<Vec<Case>> = LazyLock::new(|| {
    let root = CertifiedIssuer::self_signed(params("root", AUTHORITY), key(1)).unwrap();
    let list = CertificateRevocationListParams {
        this_update: rcgen::date_time_ymd(2020, 1, 1),
        next_update: rcgen::date_time_ymd(2021, 1, 1),
        crl_number: 1.into(),
        issuing_distribution_point: None,
        revoked_certs: vec![RevokedCertParams {
            serial_number: 7.into(),
            revocation_time: rcgen::date_time_ymd(2020, 1, 1),
            reason_code: None,
            invalidity_date: None,
        }],
        key_identifier_method: KeyIdMethod::Sha256,
    };
    let list = list.signed_by(&root).unwrap();
    let case = |is_ca, lists| {
        let shown = params(NAME, is_ca).signed_by(&key(2), &root).unwrap();
        vec![shown.der().to_vec(), root.pem().into_bytes(), lists]
    };
    vec![
        case(IsCa::NoCa, list.der().to_vec()),
        case(AUTHORITY, list.pem().unwrap().repeat(2).into_bytes()),
    ]
});

fn run(case: &[Vec<u8>]) -> Outcome {
    let [shown, bundle, lists, ..] = case else {
        return Outcome::Refused;
    };
    let Ok(certificate) = Certificate::parse(shown) else {
        return Outcome::Refused;
    };
    let vouches = |bundle: &[u8]| {
        Authorities::parse(bundle).is_ok_and(|all| {
            all.verify(&shown[..].into(), &[], Role::Client, UnixTime::now(), None)
                .is_ok()
        })
    };
    let names =
        ["b.a.test", "10.0.0.1", "a.test", "c.b.a.test"].map(|host| certificate.names(host));
    let says = (certificate.common_name(), names);
    if vouches(&CORPUS[0][1]) {
        assert_eq!(says, (NAME, [true, true, false, false]));
        let key = key(2);
        assert!(shown.windows(32).any(|bytes| bytes == key.public_key_raw()));
    }
    match Revocations::parse(lists) {
        Ok(lists) if !lists.contains(&certificate) && vouches(bundle) => Outcome::Accepted,
        _ => Outcome::Refused,
    }
}
