//! What the parser accepts.

use crate::build::{Der, Draft, NULL, attribute, extension, rdn, sequence, tlv, verdict};
use rusd_x509::Certificate;

type Change = fn(&mut Draft);

fn subject(draft: &mut Draft, rdns: &[&[u8]]) {
    draft.subject = sequence(rdns);
}

fn common_name(draft: &mut Draft, tag: u8, value: &[u8]) {
    subject(draft, &[&rdn("root"), &tlv(0x31, attribute(tag, value))]);
}

fn add(draft: &mut Draft, number: u8, value: &[u8]) {
    draft.extensions.push(extension(number, value));
}

fn alt_name(draft: &mut Draft, name: Der) {
    add(draft, 17, &sequence(&[&name]));
}

/// A change to a valid certificate, and a part of the reason why it is then rejected.
#[rustfmt::skip]
const MALFORMED: &[(Change, &str)] = &[
    (|d| subject(d, &[&rdn("root"), NULL, &rdn("alice")]), "subject"),
    (|d| subject(d, &[&tlv(0x31, [&attribute(12, "root"), NULL].concat())]), "subject"),
    (|d| common_name(d, 0x0c, b"\xff"), "attribute 2.5.4.3"),
    (|d| common_name(d, 0x8c, b"alice"), "attribute 2.5.4.3"),
    (|d| common_name(d, 0x13, b"a_b"), "attribute 2.5.4.3"),
    (|d| common_name(d, 0x16, b"\xe9"), "attribute 2.5.4.3"),
    (|d| common_name(d, 0x1e, b"\xd8\0"), "attribute 2.5.4.3"),
    (|d| common_name(d, 0x2c, &tlv(0x0c, "alice")), "subject"),
    (|d| d.subject = [b"\x30\x81\x0c", &rdn("a")[..]].concat(), "subject"),
    (|d| alt_name(d, tlv(0xa2, "a.test")), "2.5.29.17: a name has the invalid tag"),
    (|d| alt_name(d, tlv(0xa7, [127, 0, 0, 1])), "invalid tag"),
    (|d| alt_name(d, tlv(0x02, "a.test")), "invalid tag"),
    (|d| alt_name(d, tlv(0x87, [0; 5])), "IP address of 5 bytes"),
    (|d| alt_name(d, tlv(0x86, "https://a b/")), "URI"),
    (|d| alt_name(d, tlv(0xa0, b"\x06\x05")), "2.5.29.17"),
    (|d| add(d, 17, &[&sequence(&[&tlv(0x82, "a")]), NULL].concat()), "after the last field"),
    (|d| add(d, 19, &sequence(&[])), "2.5.29.19: it occurs twice"),
    (|d| { add(d, 99, b""); add(d, 99, b"") }, "2.5.29.99: it occurs twice"),
    (|d| add(d, 15, b"\x03\x02\x07\x81"), "padding"),
    (|d| add(d, 14, b"x"), "2.5.29.14"),
    (|d| add(d, 37, &sequence(&[b"\x06\x01\x2a", NULL])), "2.5.29.37"),
    (|d| d.extensions = vec![extension(19, sequence(&[b"\x01\x01\x01"]))], "2.5.29.19"),
    (|d| d.extensions = vec![sequence(&[b"\x06\x04\x55\x1d\x80\x25", b"\x04\0"])], "padded"),
    (|d| d.extensions.push(NULL.into()), "SEQUENCE"),
    (|d| d.serial = tlv(2, [0, 5]), "INTEGER"),
    (|d| d.serial = tlv(2, [0xfb]), "negative"),
    (|d| d.not_before = tlv(0x17, "2001010000Z"), "validity"),
    (|d| d.not_before = tlv(0x17, "200101000000-1200"), "validity"),
    (|d| d.not_before = tlv(0x17, "200230000000Z"), "validity"),
    (|d| d.trailer = NULL.into(), "after the last field"),
];

/// A change that Go accepts, and the common name that it then reads.
#[rustfmt::skip]
const UNUSUAL: &[(Change, &str)] = &[
    (|d| common_name(d, 0x0c, b"alice"), "alice"),
    (|d| common_name(d, 0x13, b"*.a&b"), "*.a&b"),
    (|d| common_name(d, 0x14, b"\xe9"), "\u{e9}"),
    (|d| common_name(d, 0x1e, b"\0b\0\0"), "b"),
    (|d| subject(d, &[&tlv(0x31, [attribute(12, "root"), attribute(12, "b")].concat())]), "b"),
    (|d| subject(d, &[&rdn("root"), b"\x31\0", &rdn("alice")]), "alice"),
    (|d| subject(d, &[]), ""),
    (|d| d.serial = tlv(2, [1; 21]), "a"),
    (|d| d.not_before = tlv(0x17, "500101000000Z"), "a"),
    (|d| d.not_before = tlv(0x18, "00010101000000Z"), "a"),
    (|d| d.extensions = vec![extension(19, sequence(&[b"\x01\x01\0"]))], "a"),
    (|d| add(d, 15, b"\x03\x03\x07\x80\0"), "a"),
    (|d| add(d, 32, &sequence(&[&sequence(&[b"\x06\x0b\x69\xff\xff\xff\xff\xff\xff\xff\xff\xff\x01"])])), "a"),
    (|d| add(d, 99, b"not DER"), "a"),
    (|d| alt_name(d, tlv(0xa0, [&b"\x06\x01\x2a"[..], &tlv(0xa0, tlv(0x1c, [0, 0, 0, 97]))].concat())), "a"),
];

/// A root, and a leaf that it has signed after the change.
fn issue(change: Change) -> (Der, Der) {
    let (root, mut leaf) = (Draft::ca("ca", 1), Draft::leaf("a", 2));
    change(&mut leaf);
    (root.by(&root), leaf.by(&root))
}

#[test]
fn a_malformed_certificate_is_rejected_with_its_fault() {
    for (row, (change, fault)) in MALFORMED.iter().enumerate() {
        let (root, leaf) = issue(*change);
        let said = verdict(&[&root], &[&leaf], &[]);
        let is_named = said.starts_with("x509: malformed certificate: ") && said.contains(fault);
        assert!(is_named, "row {row}: {said}");
        // It is also rejected where the path does not need it.
        let (root, sound) = issue(|_| {});
        assert_eq!(verdict(&[&root], &[&sound, &leaf], &[]), said);
    }
}

#[test]
fn an_unusual_certificate_is_read_as_go_reads_it() {
    for (row, (change, name)) in UNUSUAL.iter().enumerate() {
        let (root, leaf) = issue(*change);
        assert_eq!(verdict(&[&root], &[&leaf], &[]), "accepted", "row {row}");
        assert_eq!(Certificate::parse(&leaf).unwrap().common_name(), *name);
    }
}

#[test]
fn no_byte_can_be_changed_added_or_removed() {
    let (root, leaf) = issue(|draft| alt_name(draft, tlv(0x82, "a.test")));
    assert_eq!(verdict(&[&root], &[&leaf], &[]), "accepted");
    let mut variants = vec![[&leaf, NULL].concat()];
    for position in 0..leaf.len() {
        variants.push(leaf[..position].to_vec());
        for bit in 0..8 {
            let mut changed = leaf.clone();
            changed[position] ^= 1 << bit;
            variants.push(changed);
        }
    }
    for variant in variants {
        assert_ne!(verdict(&[&root], &[&variant], &[]), "accepted");
    }
}

#[test]
fn the_depth_of_nesting_is_bounded() {
    let (root, leaf) = issue(|draft| {
        let nested = (0..5000).fold(Der::new(), |inner, _| tlv(0xa0, inner));
        alt_name(draft, nested);
    });
    assert!(verdict(&[&root], &[&leaf], &[]).contains("nested too deeply"));
}
