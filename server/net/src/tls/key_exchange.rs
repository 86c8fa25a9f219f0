//! The key exchange groups that Go enables and rustls does not.

use aws_lc_rs::agreement::{self, ECDH_P521, EphemeralPrivateKey, PublicKey, UnparsedPublicKey};
use aws_lc_rs::rand::SystemRandom;
use rustls::crypto::aws_lc_rs::kx_group::{SECP256R1MLKEM768, SECP384R1MLKEM1024};
use rustls::crypto::{ActiveKeyExchange, SharedSecret, SupportedKxGroup};
use rustls::{Error, NamedGroup, PeerMisbehaved};

/// They follow the default groups, so a member prefers those when it dials.
pub(super) static MORE_GROUPS: [&dyn SupportedKxGroup; 3] =
    [&P521, SECP256R1MLKEM768, SECP384R1MLKEM1024];

/// The first byte of an uncompressed point. AWS-LC reads other encodings too, but TLS forbids them.
const UNCOMPRESSED: u8 = 4;

/// ECDHE on P-521. AWS-LC does the arithmetic, and checks that the other side's point is on the curve.
#[derive(Debug)]
struct P521;

struct Exchange {
    private: EphemeralPrivateKey,
    public: PublicKey,
}

impl SupportedKxGroup for P521 {
    fn start(&self) -> Result<Box<dyn ActiveKeyExchange>, Error> {
        let failed = |_| Error::General("cannot generate a P-521 key".to_owned());
        let private =
            EphemeralPrivateKey::generate(&ECDH_P521, &SystemRandom::new()).map_err(failed)?;
        let public = private.compute_public_key().map_err(failed)?;
        Ok(Box::new(Exchange { private, public }))
    }

    fn name(&self) -> NamedGroup {
        NamedGroup::secp521r1
    }
}

impl ActiveKeyExchange for Exchange {
    fn complete(self: Box<Self>, point: &[u8]) -> Result<SharedSecret, Error> {
        let invalid = Error::from(PeerMisbehaved::InvalidKeyShare);
        if point.first() != Some(&UNCOMPRESSED) {
            return Err(invalid);
        }
        let point = UnparsedPublicKey::new(&ECDH_P521, point);
        agreement::agree_ephemeral(self.private, point, invalid, |secret| Ok(secret.into()))
    }

    fn pub_key(&self) -> &[u8] {
        self.public.as_ref()
    }

    fn group(&self) -> NamedGroup {
        NamedGroup::secp521r1
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn only_an_uncompressed_point_on_the_curve_is_accepted() {
        let point = P521.start().unwrap().pub_key().to_vec();
        let accepts = |point: &[u8]| P521.start().unwrap().complete(point).is_ok();
        assert!(accepts(&point));
        let mut off_curve = point.clone();
        off_curve[100] ^= 1;
        let compressed = [&[2], &point[1..67]].concat();
        for bad in [&off_curve[..], &compressed, &point[..100], &[0], &[]] {
            assert!(!accepts(bad), "{bad:?}");
        }
    }
}
