//! The report of `doctor` as tables.

use crate::text;
use rusd_doctor::observed::Cluster;
use rusd_doctor::report::{Finding, Level, MemberReport, Report};
use rusd_doctor::units::quota_text;

/// The report for people. Without `lists_ok`, findings that are ok are only counted, and neighbors share a remedy.
pub fn tables(report: &Report, cluster: &Cluster, lists_ok: bool) -> String {
    let mut sections = Vec::new();
    if !report.members.is_empty() {
        let titles = [
            "MEMBER",
            "ID",
            "KIND",
            "VERSION",
            "ROLE",
            "HEALTH",
            "DB SIZE",
            "QUOTA",
            "FSYNC P99",
            "PEER P99",
        ];
        let mut members = vec![titles.map(String::from)];
        let mut restarts = vec![["MEMBER", "RESTART NOW", "REASON"].map(String::from)];
        let mut adoptions = vec![["MEMBER", "ADOPT NOW", "REASON"].map(String::from)];
        let row = |member: &MemberReport, can, reason: &str| {
            [&*member.name, if can { "yes" } else { "no" }, reason].map(String::from)
        };
        for (member, observed) in report.members.iter().zip(&cluster.members) {
            members.push(member_row(member, observed.rusd_version()));
            restarts.push(row(member, member.can_restart, &member.restart_reason));
            adoptions.push(row(member, member.can_adopt, &member.adopt_reason));
        }
        sections.extend([text::table(&members), text::table(&restarts)]);
        if report.members.iter().any(|it| it.kind == Some("etcd")) {
            sections.push(text::table(&adoptions));
        }
    }
    let mut findings = vec![["LEVEL", "CHECK", "FINDING"].map(String::from)];
    let all = folded(&report.findings);
    let listed = Vec::from_iter(all.iter().filter(|it| lists_ok || it.level != Level::Ok));
    for (at, finding) in listed.iter().enumerate() {
        let level = finding.level.name();
        findings.push([level, finding.check.into(), finding.message.clone()]);
        let next_remedy = listed.get(at + 1).and_then(|it| it.remedy.as_ref());
        if let Some(remedy) = &finding.remedy
            && (lists_ok || next_remedy != Some(remedy))
        {
            findings.push([String::new(), String::new(), format!("Remedy: {remedy}")]);
        }
    }
    let [blockers, warnings, unchecked, ok] =
        [Level::Blocker, Level::Warning, Level::Unchecked, Level::Ok]
            .map(|level| all.iter().filter(|it| it.level == level).count());
    if lists_ok || findings.len() > 1 {
        sections.push(text::table(&findings));
    }
    let omitted = match lists_ok || ok == 0 {
        true => String::new(),
        false => format!(" Ok: {ok} (--all lists them)."),
    };
    sections.push(format!(
        "Blockers: {blockers}. Warnings: {warnings}. Unchecked: {unchecked}.{omitted}\n"
    ));
    sections.join("\n")
}

/// A new cluster lacks samples for each latency of each member. One line stands for all those findings.
fn folded(findings: &[Finding]) -> Vec<Finding> {
    let (lacking, mut all): (Vec<_>, Vec<_>) =
        findings.iter().cloned().partition(|it| it.lacks_samples);
    let mut checks = Vec::from_iter(lacking.iter().map(|it| it.check));
    checks.dedup();
    if let Some(first) = lacking.first() {
        let (checks, remedy) = (
            checks.join(" and "),
            first.remedy.as_deref().unwrap_or_default(),
        );
        all.push(Finding {
            check: "latency",
            message: format!("Too few samples for {checks}. {remedy}"),
            remedy: None,
            ..*first
        });
        all.sort_by_key(|it| it.level);
    }
    all
}

fn member_row(member: &MemberReport, rusd_version: Option<&str>) -> [String; 10] {
    [
        Some(member.name.clone()),
        Some(member.id.clone()),
        member.kind.map(String::from),
        member.version.as_ref().map(|reported| match rusd_version {
            Some(own) => format!("{own} as {reported}"),
            None => reported.clone(),
        }),
        Some(match member.lag_seconds {
            Some(seconds) => format!("{} ({seconds:.1} s behind)", member.role),
            None => member.role.into(),
        }),
        Some(member.health.into()),
        member.db_bytes.map(text::bytes),
        member.quota_bytes.map(quota_text),
        member.fsync_p99_seconds.map(text::millis),
        member.peer_round_trip_p99_seconds.map(text::millis),
    ]
    .map(|cell| cell.unwrap_or_else(|| "-".into()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn findings_that_lack_samples_share_one_line() {
        let finding = |check, lacks_samples| Finding {
            level: Level::Unchecked,
            check,
            message: "Unknown.".into(),
            remedy: Some("Wait.".into()),
            lacks_samples,
        };
        let lacking = ["disk", "disk", "network", "network"].map(|it| finding(it, true));
        let report = Report {
            blocked: false,
            cluster_id: None,
            backup_age_seconds: None,
            members: Vec::new(),
            findings: [&lacking[..], &[finding("disk", false)]].concat(),
        };
        let expected = "LEVEL      CHECK    FINDING
unchecked  disk     Unknown.
                    Remedy: Wait.
unchecked  latency  Too few samples for disk and network. Wait.

Blockers: 0. Warnings: 0. Unchecked: 2.
";
        assert_eq!(tables(&report, &Cluster::default(), false), expected);
    }
}
