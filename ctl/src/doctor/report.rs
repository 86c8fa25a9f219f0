//! The result of `doctor`. Its fields are the JSON format.

use crate::text;
use serde::Serialize;

#[derive(Debug, Serialize)]
pub struct Report {
    pub blocked: bool,
    /// Hexadecimal, like member IDs: many JSON parsers round 64-bit numbers.
    pub cluster_id: Option<String>,
    pub members: Vec<MemberReport>,
    pub findings: Vec<Finding>,
}

#[derive(Debug, Serialize)]
pub struct MemberReport {
    pub name: String,
    pub id: String,
    pub endpoint: Option<String>,
    pub kind: Option<&'static str>,
    pub version: Option<String>,
    pub role: &'static str,
    pub health: &'static str,
    pub db_bytes: Option<i64>,
    pub quota_bytes: Option<i64>,
    pub fsync_p99_seconds: Option<f64>,
    pub peer_round_trip_p99_seconds: Option<f64>,
    pub can_restart: bool,
    pub restart_reason: String,
    /// Whether `--adopt-etcd-data` can replace it now. False for a rusd member.
    pub can_adopt: bool,
    pub adopt_reason: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Level {
    Blocker,
    Warning,
    Unchecked,
    Ok,
}

#[derive(Debug, Serialize)]
pub struct Finding {
    pub level: Level,
    pub check: &'static str,
    pub message: String,
    /// None only at the level `Ok`.
    pub remedy: Option<String>,
}

/// The report for people.
pub fn tables(report: &Report) -> String {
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
        for member in &report.members {
            members.push(member_row(member));
            restarts.push(row(member, member.can_restart, &member.restart_reason));
            adoptions.push(row(member, member.can_adopt, &member.adopt_reason));
        }
        sections.extend([text::table(&members), text::table(&restarts)]);
        if report.members.iter().any(|it| it.kind == Some("etcd")) {
            sections.push(text::table(&adoptions));
        }
    }
    let mut findings = vec![["LEVEL", "CHECK", "FINDING"].map(String::from)];
    for finding in &report.findings {
        let level = format!("{:?}", finding.level).to_lowercase();
        findings.push([level, finding.check.into(), finding.message.clone()]);
        if let Some(remedy) = &finding.remedy {
            findings.push([String::new(), String::new(), format!("Remedy: {remedy}")]);
        }
    }
    let [blockers, warnings, unchecked] =
        [Level::Blocker, Level::Warning, Level::Unchecked].map(|level| {
            report
                .findings
                .iter()
                .filter(|it| it.level == level)
                .count()
        });
    sections.push(text::table(&findings));
    sections.push(format!(
        "Blockers: {blockers}. Warnings: {warnings}. Unchecked: {unchecked}.\n"
    ));
    sections.join("\n")
}

pub fn quota_text(quota: i64) -> String {
    if quota < 0 {
        "none".into()
    } else {
        text::bytes(quota)
    }
}

fn member_row(member: &MemberReport) -> [String; 10] {
    [
        Some(member.name.clone()),
        Some(member.id.clone()),
        member.kind.map(String::from),
        member.version.clone(),
        Some(member.role.into()),
        Some(member.health.into()),
        member.db_bytes.map(text::bytes),
        member.quota_bytes.map(quota_text),
        member.fsync_p99_seconds.map(text::millis),
        member.peer_round_trip_p99_seconds.map(text::millis),
    ]
    .map(|cell| cell.unwrap_or_else(|| "-".into()))
}
