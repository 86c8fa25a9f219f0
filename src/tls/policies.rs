//! Certificate policies and the constraints on them (RFC 5280, 6.1).
//!
//! A member asks for no particular policy, so it only matters whether some policy is valid for the whole path. The
//! deepest level of the RFC's policy tree decides that. Only this level is kept, so the work cannot grow exponentially.
//! As in the RFC and in Go, the policy extensions of the trust anchor take no part.

use super::certificate::Certificate;
use std::collections::BTreeSet;
use x509_parser::prelude::{ParsedExtension, PolicyMapping};

/// The encoded object identifier 2.5.29.32.0.
const ANY_POLICY: &[u8] = &[0x55, 0x1d, 0x20, 0];

type Policies<'a> = BTreeSet<&'a [u8]>;

/// The policy extensions of one certificate.
#[derive(Default)]
struct Extensions<'a> {
    policies: Policies<'a>,
    mappings: &'a [PolicyMapping<'a>],
    limits: Limits,
}

/// How many more certificates may follow before each rule applies. None: the rule never applies.
#[derive(Clone, Copy, Default)]
struct Limits {
    require_explicit: Option<u32>,
    inhibit_mapping: Option<u32>,
    inhibit_any: Option<u32>,
}

/// Checks a path, leaf first and trust anchor last.
pub(super) fn check(path: &[&Certificate<'_>]) -> Result<(), String> {
    let invalid = |fault| {
        Err(format!(
            "x509: no valid chains built: invalid policies: {fault}"
        ))
    };
    let [leaf, intermediates @ .., _anchor] = path else {
        return Ok(());
    };
    let (mut expected, mut limits) = (Policies::from([ANY_POLICY]), Limits::default());
    for certificate in intermediates.iter().rev() {
        let own = Extensions::of(certificate);
        let is_self_issued = certificate.subject() == certificate.issuer();
        let valid = own.valid(&expected, is_self_issued || limits.inhibit_any != Some(0));
        if own
            .pairs()
            .any(|(from, to)| from == ANY_POLICY || to == ANY_POLICY)
        {
            return invalid("an issuer maps anyPolicy");
        }
        expected = own.mapped(&valid, limits.inhibit_mapping != Some(0));
        limits = limits.below(own.limits, is_self_issued);
    }
    let own = Extensions::of(leaf);
    let valid = own.valid(&expected, limits.inhibit_any != Some(0));
    if valid.is_empty() && limits.below(own.limits, false).require_explicit == Some(0) {
        return invalid("an explicit policy is required, and none is valid for the whole path");
    }
    Ok(())
}

impl<'a> Extensions<'a> {
    fn of(certificate: &'a Certificate<'a>) -> Self {
        let mut own = Self::default();
        for extension in certificate.0.extensions() {
            match extension.parsed_extension() {
                ParsedExtension::CertificatePolicies(all) => {
                    own.policies = all.iter().map(|one| one.policy_id.as_bytes()).collect();
                }
                ParsedExtension::PolicyMappings(all) => own.mappings = &all.mappings,
                ParsedExtension::PolicyConstraints(given) => {
                    own.limits.require_explicit = given.require_explicit_policy;
                    own.limits.inhibit_mapping = given.inhibit_policy_mapping;
                }
                ParsedExtension::InhibitAnyPolicy(given) => {
                    own.limits.inhibit_any = Some(given.skip_certs);
                }
                _ => {}
            }
        }
        own
    }

    /// The policies that are valid down to this certificate, given those that its issuer expects.
    fn valid(&self, expected: &Policies<'a>, allows_any: bool) -> Policies<'a> {
        let mut valid = self.policies.clone();
        let asserts_any = valid.remove(ANY_POLICY);
        if !expected.contains(ANY_POLICY) {
            valid.retain(|policy| expected.contains(policy));
        }
        if asserts_any && allows_any {
            valid.extend(expected);
        }
        valid
    }

    /// The policies that this certificate expects of the next one.
    fn mapped(&self, valid: &Policies<'a>, allows_mapping: bool) -> Policies<'a> {
        let mut expected = valid.clone();
        for (from, _) in self.pairs() {
            expected.remove(from);
        }
        if allows_mapping {
            let is_valid = |policy: &[u8]| valid.contains(policy) || valid.contains(ANY_POLICY);
            let applied = self.pairs().filter(|(from, _)| is_valid(from));
            expected.extend(applied.map(|(_, to)| to));
        }
        expected
    }

    fn pairs(&self) -> impl Iterator<Item = (&'a [u8], &'a [u8])> {
        self.mappings.iter().map(|mapping| {
            let (from, to) = (
                &mapping.issuer_domain_policy,
                &mapping.subject_domain_policy,
            );
            (from.as_bytes(), to.as_bytes())
        })
    }
}

impl Limits {
    /// The limits below a certificate that sets `own`. A self-issued certificate is not counted.
    fn below(self, own: Self, is_self_issued: bool) -> Self {
        let next = |inherited: Option<u32>, own: Option<u32>| {
            let counted = inherited.map(|left| left.saturating_sub(u32::from(!is_self_issued)));
            counted.into_iter().chain(own).min()
        };
        Self {
            require_explicit: next(self.require_explicit, own.require_explicit),
            inhibit_mapping: next(self.inhibit_mapping, own.inhibit_mapping),
            inhibit_any: next(self.inhibit_any, own.inhibit_any),
        }
    }
}
