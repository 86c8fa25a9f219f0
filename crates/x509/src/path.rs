//! Finds a path from a certificate to a trusted CA, by the rules of Go's `crypto/x509`.
//!
//! webpki does not fit. It ignores the constraints of a trust anchor and the key usage of every issuer, and it rejects
//! version 1, certificate policies, URI constraints and the purpose "any". It only verifies the signatures here.

use crate::certificate::{Certificate, Role};
use crate::reason::{self, UNKNOWN_AUTHORITY};
use crate::{name_constraints, policies};
use rustls::CertificateError;
use rustls::pki_types::UnixTime;

/// Issuers that one search tries, as in Go. It also bounds the depth of the recursion.
const SIGNATURE_CHECKS_MAX: usize = 100;
/// Comparisons of a name with a name constraint in one search.
const COMPARISONS_MAX: usize = 1_000_000;

/// Succeeds if some path from `leaf` through `intermediates` to one of `anchors` satisfies every issuer on it. The
/// caller has checked `leaf` itself.
pub(crate) fn find(
    leaf: &Certificate<'_>,
    intermediates: &[Certificate<'_>],
    anchors: &[Certificate<'_>],
    role: Role,
    now: UnixTime,
) -> Result<(), CertificateError> {
    let mut search = Search {
        intermediates,
        anchors,
        role,
        now,
        path: vec![leaf],
        signature_checks_left: SIGNATURE_CHECKS_MAX,
        comparisons_left: COMPARISONS_MAX,
        first_failure: None,
    };
    match search.extend(leaf)? {
        true => Ok(()),
        false => Err(search
            .first_failure
            .unwrap_or(CertificateError::UnknownIssuer)),
    }
}

/// The certificates that have the name of the issuer of `issued`. As in Go, a matching key ID moves one to the front.
fn candidates<'a>(
    all: &'a [Certificate<'a>],
    issued: &Certificate<'_>,
) -> std::vec::IntoIter<&'a Certificate<'a>> {
    let is_named = |it: &&Certificate<'_>| it.subject.der == issued.issuer.der;
    let mut named: Vec<_> = all.iter().filter(is_named).collect();
    let wanted = issued.extensions.authority_key_id;
    named.sort_by_key(|it| {
        let own = it.extensions.subject_key_id;
        (own != wanted, own.is_some() && wanted.is_some())
    });
    named.into_iter()
}

/// A depth-first search.
struct Search<'a> {
    intermediates: &'a [Certificate<'a>],
    anchors: &'a [Certificate<'a>],
    role: Role,
    now: UnixTime,
    /// The leaf, then its issuers so far.
    path: Vec<&'a Certificate<'a>>,
    signature_checks_left: usize,
    comparisons_left: usize,
    first_failure: Option<CertificateError>,
}

impl<'a> Search<'a> {
    /// Whether the path, which ends in `last`, can be completed. An error ends the whole search.
    fn extend(&mut self, last: &Certificate<'_>) -> Result<bool, CertificateError> {
        let anchors = candidates(self.anchors, last).map(|issuer| (issuer, true));
        let intermediates = candidates(self.intermediates, last).map(|issuer| (issuer, false));
        for (issuer, is_anchor) in anchors.chain(intermediates) {
            if !is_anchor && self.has_visited(issuer) {
                continue;
            }
            self.signature_checks_left =
                self.signature_checks_left.checked_sub(1).ok_or_else(|| {
                    reason::rejection("x509: signature check attempts limit reached".to_owned())
                })?;
            if let Err(fault) = self.check_issuer(issuer, last, is_anchor) {
                let name = issuer.subject_text();
                self.note(format!(
                    "{UNKNOWN_AUTHORITY} (candidate \"{name}\": {fault})"
                ));
                continue;
            }
            self.path.push(issuer);
            let is_complete = match is_anchor {
                true => self.satisfies_constraints(),
                false => self.extend(issuer)?,
            };
            if is_complete {
                return Ok(true);
            }
            self.path.pop();
        }
        Ok(false)
    }

    fn has_visited(&self, issuer: &Certificate<'_>) -> bool {
        self.path.iter().skip(1).any(|visited| {
            visited.subject.der == issuer.subject.der && visited.public_key() == issuer.public_key()
        })
    }

    fn check_issuer(
        &self,
        issuer: &Certificate<'_>,
        issued: &Certificate<'_>,
        is_anchor: bool,
    ) -> Result<(), String> {
        issued.signed.check(issuer)?;
        issuer
            .check(self.role, self.now)
            .map_err(|error| reason::of_certificate(&error).text)?;
        let extensions = &issuer.extensions;
        // Before version 3 a certificate could not say that it is a CA. Being in the bundle says it.
        let is_ca = extensions
            .is_ca
            .unwrap_or(is_anchor && !issuer.is_version_3);
        if !is_ca {
            return Err("it is not a CA: its basic constraints lack CA:TRUE".to_owned());
        }
        if extensions.signs_certificates == Some(false) {
            return Err("its key usage lacks keyCertSign".to_owned());
        }
        // Unlike RFC 5280, Go also counts self-issued intermediates.
        let below = self.path.len() - 1;
        match extensions.path_length {
            Some(limit) if below as u64 > limit => Err(format!(
                "x509: too many intermediates for path length constraint: {below}, with pathlen:{limit}"
            )),
            _ => Ok(()),
        }
    }

    /// The checks that need the complete path.
    fn satisfies_constraints(&mut self) -> bool {
        let checked = name_constraints::check(&self.path, &mut self.comparisons_left)
            .and_then(|()| policies::check(&self.path));
        checked.map_err(|text| self.note(text)).is_ok()
    }

    fn note(&mut self, text: String) {
        self.first_failure
            .get_or_insert_with(|| reason::rejection(text));
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;
    use crate::Authorities;
    use rcgen::{
        BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair,
        KeyUsagePurpose,
    };

    type Ca = CertifiedIssuer<'static, KeyPair>;

    fn ca(name: &str, parent: Option<&Ca>, change: fn(&mut CertificateParams)) -> Ca {
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, name);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        change(&mut params);
        let key = KeyPair::generate().unwrap();
        match parent {
            Some(parent) => CertifiedIssuer::signed_by(params, key, parent).unwrap(),
            None => CertifiedIssuer::self_signed(params, key).unwrap(),
        }
    }

    /// The verdict on a leaf that `issuer` signs.
    fn verdict(root: &Ca, intermediates: &[&Ca], issuer: &Ca) -> String {
        let leaf = ca("leaf", Some(issuer), |params| params.is_ca = IsCa::NoCa);
        let sent: Vec<_> = intermediates.iter().map(|ca| ca.der().clone()).collect();
        let bundle = Authorities::parse(root.pem().as_bytes()).unwrap();
        match bundle.verify(leaf.der(), &sent, Role::Client, UnixTime::now(), None) {
            Ok(()) => "accepted".to_owned(),
            Err(error) => reason::of_certificate(&error).text,
        }
    }

    #[test]
    fn t_02_the_path_length_of_the_anchor_counts() {
        let root = ca("root", None, |params| {
            params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        });
        let sub = ca("sub", Some(&root), |_| {});
        assert_eq!(verdict(&root, &[&sub], &root), "accepted");
        assert!(verdict(&root, &[&sub], &sub).contains("1, with pathlen:0"));
    }

    #[test]
    fn t_02_an_intermediate_needs_key_cert_sign() {
        let root = ca("root", None, |_| {});
        let sub = ca("sub", Some(&root), |params| {
            params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        });
        assert!(verdict(&root, &[&sub], &sub).contains("lacks keyCertSign"));
    }

    #[test]
    fn t_02_a_search_through_many_issuers_of_one_name_is_bounded() {
        let mut chain = vec![ca("same", None, |_| {})];
        for _ in 0..20 {
            chain.push(ca("same", chain.last(), |_| {}));
        }
        let sent: Vec<&Ca> = chain.iter().collect();
        let verdict = verdict(&ca("root", None, |_| {}), &sent, &chain[20]);
        assert!(verdict.contains("limit reached"), "{verdict}");
    }
}
