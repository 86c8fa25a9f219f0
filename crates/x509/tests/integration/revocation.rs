//! Which certificates a revocation list removes.

use crate::build::{Draft, NULL, attribute, sequence, tlv, verdict};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use rusd_x509::Revocations;

const ACCEPTED: &str = "accepted";
const REVOKED: &str = "the certificate or one of its issuers is revoked";

#[test]
fn t_03_only_its_own_issuer_revokes_a_ca() {
    // The second issuing CA has the name of its root, and another key.
    for name in ["issuing", "root"] {
        let (root, issuing) = (Draft::ca("root", 1), Draft::ca(name, 7));
        let (top, middle) = (root.by(&root), issuing.by(&root));
        let [twin, other] = [7, 8].map(|serial| Draft::leaf("client", serial).by(&issuing));
        for (bundle, sent) in [
            (vec![&top, &middle], vec![]),
            (vec![&middle], vec![]),
            (vec![&top], vec![&middle]),
        ] {
            let ask = |leaf, list| verdict(&bundle, &[&[leaf], &sent[..]].concat(), &[&list]);
            assert_eq!(ask(&other, issuing.revoke(7)), ACCEPTED, "{name}");
            assert_eq!(ask(&twin, issuing.revoke(7)), REVOKED, "{name}");
            assert_ne!(ask(&other, root.revoke(7)), ACCEPTED, "{name}");
        }
    }
}

#[test]
fn t_03_a_root_does_not_revoke_itself() {
    let root = Draft::ca("root", 1);
    let (top, leaf) = (root.by(&root), Draft::leaf("client", 2).by(&root));
    assert_eq!(verdict(&[&top], &[&leaf], &[&root.revoke(1)]), ACCEPTED);
    assert_eq!(
        verdict(&[&top], &[&leaf, &top], &[&root.revoke(1)]),
        ACCEPTED
    );
}

#[test]
fn t_03_a_trusted_ca_with_the_name_of_the_issuer_revokes_no_ca() {
    let (old, new) = (Draft::ca("root", 1), Draft::ca("root", 1));
    let issuing = Draft::ca("issuing", 7);
    let (leaf, middle) = (Draft::leaf("client", 2).by(&issuing), issuing.by(&old));
    let ask = |list| verdict(&[&old.by(&old), &new.by(&new)], &[&leaf, &middle], &[&list]);
    assert_eq!(ask(new.revoke(7)), ACCEPTED);
    assert_eq!(ask(old.revoke(7)), REVOKED);
}

#[test]
fn t_03_a_single_list_revokes_a_leaf_of_any_issuer() {
    let (root, stranger) = (Draft::ca("root", 1), Draft::ca("stranger", 1));
    let (top, leaf) = (root.by(&root), Draft::leaf("client", 2).by(&root));
    let foreign = stranger.revoke(2);
    assert_eq!(verdict(&[&top], &[&leaf], &[&foreign]), REVOKED);
    assert_eq!(
        verdict(&[&top], &[&leaf], &[&foreign, &root.revoke(3)]),
        ACCEPTED
    );
    // etcd drops the sign of a serial number.
    assert_eq!(verdict(&[&top], &[&leaf], &[&root.revoke(0xfe)]), REVOKED);
    let respelled = sequence(&[&tlv(0x31, attribute(0x13, "Root"))]);
    let own = root.list(&respelled, &root.entry(2));
    assert_eq!(verdict(&[&top], &[&leaf], &[&foreign, &own]), REVOKED);
}

#[test]
fn t_03_a_damaged_list_is_not_read_in_part() {
    let root = Draft::ca("root", 1);
    let sound = root.revoke(2);
    for damaged in [
        root.list(
            &root.subject,
            &[&root.entry(2), NULL, &root.entry(3)].concat(),
        ),
        [&sound, NULL].concat(),
        [&sound, &sound[..sound.len() - 1]].concat(),
        root.by(&root),
        Vec::new(),
    ] {
        assert!(Revocations::parse(&damaged).is_err());
    }
}

#[test]
fn t_03_every_list_of_a_file_is_read_or_the_file_is_refused() {
    let (root, stranger) = (Draft::ca("root", 1), Draft::ca("stranger", 1));
    let (top, leaf) = (root.by(&root), Draft::leaf("client", 2).by(&root));
    let pem = |der: &[u8]| {
        let body = STANDARD.encode(der);
        format!("-----BEGIN X509 CRL-----\n{body}\n-----END X509 CRL-----")
    };
    let forms = |der: Vec<u8>| {
        let text = pem(&der);
        [
            format!("{text}\n").into_bytes(),
            format!("\u{feff}{}\r\n", text.replace('\n', "\r\n")).into_bytes(),
            format!("0 is a comment\n  {}\n", text.replace('\n', "\n  ")).into_bytes(),
            text.into_bytes(),
            [&der[..], b"\n"].concat(),
            der,
        ]
    };
    for own in forms(root.revoke(2)) {
        for other in forms(stranger.revoke(3)) {
            for file in [[&own[..], &other].concat(), [&other[..], &own].concat()] {
                assert_eq!(verdict(&[&top], &[&leaf], &[&file]), REVOKED);
            }
            for part in [&own[..own.len() / 2], &own[own.len() / 2..]] {
                assert!(Revocations::parse(&[&other, part].concat()).is_err());
            }
        }
    }
}
