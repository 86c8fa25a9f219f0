//! The count of client connections by issuer.

use super::{details, healthy};

/// The findings for members that report these counts.
fn findings(counts: [Option<&[(&str, u64)]>; 3]) -> Vec<String> {
    let mut cluster = healthy(3);
    let mut details = details(&cluster);
    for (member, counts) in cluster.members.iter_mut().zip(counts) {
        member.listed.client_ur_ls = vec!["https://host:2379".into()];
        details.get_mut(&member.listed.id).unwrap().client_issuers =
            counts.map(|all| all.iter().map(|it| (it.0.to_owned(), it.1)).collect());
    }
    let all = crate::diagnose(&cluster, &details).findings.into_iter();
    all.filter(|it| it.check == "client-issuers")
        .map(|it| format!("{} {}", it.level.name(), it.message))
        .collect()
}

#[test]
fn connections_are_added_up_by_issuer_and_a_silent_member_is_named() {
    let (both, new) = ([("CN=new", 2), ("CN=old", 1)], [("CN=new", 5)]);
    let counted = [
        "ok 7 connections with a certificate issued by CN=new: 2 on m1, 5 on m2.",
        "ok 1 connection with a certificate issued by CN=old: 1 on m1.",
    ];
    assert_eq!(findings([Some(&both), Some(&new), Some(&[])]), counted);
    let partial = findings([Some(&both), Some(&new), None]);
    assert_eq!(
        partial[0],
        "unchecked The connections of m3 are not counted."
    );
    assert_eq!(partial[1..], counted);
    assert!(findings([None; 3]).is_empty());
}
