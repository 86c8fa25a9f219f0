//! How callers prove who they are.

use super::duration;
use super::error::ConfigError;
use super::settings::{Settings, Warning};
use rusd_auth::SignMethod;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

const TTL_DEFAULT: Duration = Duration::from_secs(300);
const BCRYPT_COST_DEFAULT: u32 = 10;

/// Tokens and passwords. Whether they are asked for is state of the cluster, and no setting.
#[derive(Clone, Debug, PartialEq)]
pub struct Auth {
    /// What a login is answered with.
    pub token: AuthToken,
    /// The cost of new hashes, from 4 to 31.
    pub bcrypt_cost: u32,
    /// `--initial-root-password-file`, if it is set.
    pub initial_root_password_file: Option<std::path::PathBuf>,
}

/// `--auth-token`.
#[derive(Clone, Debug, PartialEq)]
pub enum AuthToken {
    /// Nobody logs in: certificates alone say who calls.
    None,
    /// Random tokens that every member keeps until they have been idle for so long.
    Simple(Duration),
    /// Signed tokens.
    Jwt(JwtOptions),
}

/// What follows `jwt` in `--auth-token`. There is at least one key.
#[derive(Clone, Debug, PartialEq)]
pub struct JwtOptions {
    /// The one method that is signed with and accepted.
    pub method: SignMethod,
    /// Without it tokens are only verified.
    pub private_key: Option<PathBuf>,
    /// Without it the private key says what it is.
    pub public_key: Option<PathBuf>,
    /// For how long a token is valid.
    pub ttl: Duration,
}

pub(super) fn auth(settings: &mut Settings) -> Result<Auth, ConfigError> {
    let idle = match settings.get::<u32>("auth-token-ttl")? {
        0 => TTL_DEFAULT,
        seconds => Duration::from_secs(seconds.into()),
    };
    let text: String = settings.get("auth-token")?;
    let token = token(&text, idle, &mut settings.warnings);
    let mut bcrypt_cost = settings.get("bcrypt-cost")?;
    if !(4..=31).contains(&bcrypt_cost) {
        settings.warnings.push(Warning::new(format!(
            "--bcrypt-cost is {bcrypt_cost}, which is not between 4 and 31 and counts as {BCRYPT_COST_DEFAULT}"
        )));
        bcrypt_cost = BCRYPT_COST_DEFAULT;
    }
    let root_file: String = settings.get("initial-root-password-file")?;
    Ok(Auth {
        initial_root_password_file: (!root_file.is_empty()).then(|| root_file.into()),
        token: token.map_err(|reason| settings.bad("auth-token", reason))?,
        bcrypt_cost,
    })
}

fn token(text: &str, idle: Duration, warnings: &mut Vec<Warning>) -> Result<AuthToken, String> {
    let mut words = text.split(',');
    let kind = words.next().unwrap_or_default();
    let mut options = BTreeMap::new();
    for word in words {
        let option = word.split_once('=');
        let (name, value) =
            option.ok_or_else(|| format!("{word:?} is not of the form option=value"))?;
        if options.insert(name, value).is_some() {
            return Err(format!("{name} is given twice"));
        }
    }
    let token = match kind {
        "" => AuthToken::None,
        "simple" => AuthToken::Simple(idle),
        "jwt" => AuthToken::Jwt(jwt(&mut options)?),
        _ => return Err("it must begin with simple or jwt".to_owned()),
    };
    let unknown = |name| {
        Warning::new(format!(
            "--auth-token {kind} has no option {name:?}, which is ignored"
        ))
    };
    warnings.extend(options.into_keys().map(unknown));
    Ok(token)
}

fn jwt(options: &mut BTreeMap<&str, &str>) -> Result<JwtOptions, String> {
    let mut take = |name: &str| options.remove(name).filter(|value| !value.is_empty());
    let method: SignMethod = take("sign-method")
        .ok_or("jwt needs a sign-method, such as RS256")?
        .parse()?;
    let private_key = take("priv-key").map(PathBuf::from);
    let public_key = take("pub-key")
        .filter(|_| !method.is_symmetric())
        .map(PathBuf::from);
    if private_key.is_none() && public_key.is_none() {
        return Err(
            "jwt needs priv-key; or pub-key to verify only, unless the method is one of HS"
                .to_owned(),
        );
    }
    let ttl = take("ttl").map_or(Ok(TTL_DEFAULT), duration::parse)?;
    Ok(JwtOptions {
        method,
        private_key,
        public_key,
        ttl,
    })
}
