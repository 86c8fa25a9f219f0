//! Certificate policies and the constraints on them (RFC 5280, 6.1).
//!
//! A member asks for no particular policy, so it only matters whether some policy is valid for the whole path. The
//! deepest level of the RFC's policy tree decides that. Only this level is kept, so the work cannot grow exponentially.
//! As in the RFC and in Go, the policy extensions of the trust anchor take no part.

use crate::asn1::{self, Fields, Malformed, primitive};
use crate::certificate::Certificate;
use der::Tag;
use std::collections::BTreeSet;

/// The encoded object identifier 2.5.29.32.0.
const ANY_POLICY: &[u8] = &[0x55, 0x1d, 0x20, 0];

type Policies<'a> = BTreeSet<&'a [u8]>;

/// The policy extensions of one certificate.
#[derive(Debug, Default)]
pub(crate) struct PolicyExtensions<'a> {
    policies: Policies<'a>,
    /// From a policy of the issuer to one of the subject.
    mappings: Vec<(&'a [u8], &'a [u8])>,
    limits: Limits,
}

/// How many more certificates may follow before each rule applies. None: the rule never applies.
#[derive(Clone, Copy, Debug, Default)]
struct Limits {
    require_explicit: Option<u64>,
    inhibit_mapping: Option<u64>,
    inhibit_any: Option<u64>,
}

/// Checks a path, leaf first and trust anchor last.
pub(crate) fn check(path: &[&Certificate<'_>]) -> Result<(), String> {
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
        let own = &certificate.extensions.policies;
        let is_self_issued = certificate.is_self_issued();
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
    let own = &leaf.extensions.policies;
    let valid = own.valid(&expected, limits.inhibit_any != Some(0));
    if valid.is_empty() && limits.below(own.limits, false).require_explicit == Some(0) {
        return invalid("an explicit policy is required, and none is valid for the whole path");
    }
    Ok(())
}

impl<'a> PolicyExtensions<'a> {
    pub(crate) fn read_policies(&mut self, value: &mut Fields<'a>) -> Result<(), Malformed> {
        let mut read = |policy: &mut Fields<'a>| {
            let is_new = self.policies.insert(policy.take(Tag::ObjectIdentifier)?);
            let _qualifiers = policy.optional(Tag::Sequence)?;
            asn1::require(is_new, "a policy occurs twice")
        };
        value.list(|list| list.sequence(&mut read)).map(drop)
    }

    pub(crate) fn read_mappings(&mut self, value: &mut Fields<'a>) -> Result<(), Malformed> {
        let oid = Tag::ObjectIdentifier;
        self.mappings =
            value.list(|list| list.sequence(|it| Ok((it.take(oid)?, it.take(oid)?))))?;
        Ok(())
    }

    pub(crate) fn read_constraints(&mut self, value: &mut Fields<'a>) -> Result<(), Malformed> {
        (self.limits.require_explicit, self.limits.inhibit_mapping) =
            value.sequence(|it| Ok((it.count(primitive(0))?, it.count(primitive(1))?)))?;
        Ok(())
    }

    pub(crate) fn read_inhibit_any(&mut self, value: &mut Fields<'a>) -> Result<(), Malformed> {
        self.limits.inhibit_any = Some(value.any()?.decode_as()?);
        Ok(())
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
        self.mappings.iter().copied()
    }
}

impl Limits {
    /// The limits below a certificate that sets `own`. A self-issued certificate is not counted.
    fn below(self, own: Self, is_self_issued: bool) -> Self {
        let next = |inherited: Option<u64>, own: Option<u64>| {
            let counted = inherited.map(|left| left.saturating_sub(u64::from(!is_self_issued)));
            counted.into_iter().chain(own).min()
        };
        Self {
            require_explicit: next(self.require_explicit, own.require_explicit),
            inhibit_mapping: next(self.inhibit_mapping, own.inhibit_mapping),
            inhibit_any: next(self.inhibit_any, own.inhibit_any),
        }
    }
}
