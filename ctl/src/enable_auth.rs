//! `rusdctl enable-auth`: the steps that enable authentication, as one command that can be repeated.

use crate::Result;
use crate::cli::{Settings, duration};
use crate::client::{Client, Connection};
use clap::{Arg, ArgMatches, Command};
use rusd_proto::etcdserverpb::{self as pb, auth_client::AuthClient};
use std::time::Duration;

const ROOT: &str = "root";
const RETRY_PAUSE: Duration = Duration::from_millis(500);
const NOTES: &str = "\
Give --user=root, and root's password in ETCDCTL_PASSWORD.
If authentication is disabled, an existing user root is replaced.
If it is enabled, the command only checks the password.";

pub fn command() -> Command {
    let timeout = Arg::new("timeout")
        .long("timeout")
        .value_name("DURATION")
        .value_parser(duration)
        .default_value("1m")
        .help("How long to retry while the cluster is unavailable");
    Command::new("enable-auth")
        .about("Creates the user root and enables authentication, unless it is enabled")
        .after_help(NOTES)
        .arg(timeout)
}

pub async fn run(settings: &Settings, args: &ArgMatches) -> Result<String> {
    let password = match &settings.user {
        Some((name, password)) if name == ROOT && !password.is_empty() => password,
        _ => return Err("root needs a password: set --user=root and ETCDCTL_PASSWORD".into()),
    };
    // A typing error would lock everybody out.
    if settings.is_password_typed && crate::cli::ask_password("Password again: ")? != *password {
        return Err("the passwords differ. Nothing was changed".into());
    }
    let timeout: Duration = *args.get_one("timeout").ok_or("--timeout is missing")?;
    let client = Client::new(settings)?;
    let mut last_error = "no response".to_owned();
    let attempts = async {
        loop {
            match attempt(&client, settings, password).await {
                Ok(()) => return Ok("Authentication is enabled, and root can log in.\n".into()),
                Err(error) if error.contains("authentication failed") => {
                    return Err(format!(
                        "authentication is already enabled, so give root's current password: {error}"
                    ));
                }
                Err(error) => last_error = error,
            }
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    };
    let outcome = tokio::time::timeout(timeout, attempts).await;
    outcome.map_err(|_| {
        format!("authentication may still be disabled after {timeout:?} (--timeout): {last_error}")
    })?
}

/// Succeeds only with a token, which proves both that authentication is enabled and that the password is right.
async fn attempt(client: &Client, settings: &Settings, password: &str) -> Result<()> {
    let usable = client.first_usable(
        &settings.endpoints,
        settings.user.as_ref(),
        Client::has_quorum,
    );
    let (mut client, to) = usable.await?;
    if !client.has_token() {
        enable(&client, &to, password).await?;
        client.log_in(&to, ROOT, password).await?;
    }
    match client.has_token() {
        true => Ok(()),
        false => Err("another client has disabled authentication".into()),
    }
}

async fn enable(client: &Client, to: &Connection, password: &str) -> Result<()> {
    let mut auth = AuthClient::new(to.channel.clone());
    let user = pb::AuthUserAddRequest {
        name: ROOT.into(),
        password: password.into(),
        ..Default::default()
    };
    if existed(client.call(auth.user_add(user.clone())).await)? {
        // A user that was added with --no-password ignores a new password, and root would be locked out.
        let old = pb::AuthUserDeleteRequest { name: ROOT.into() };
        client.call(auth.user_delete(old)).await?;
        client.call(auth.user_add(user)).await?;
    }
    let role = pb::AuthRoleAddRequest { name: ROOT.into() };
    existed(client.call(auth.role_add(role)).await)?;
    let grant = pb::AuthUserGrantRoleRequest {
        user: ROOT.into(),
        role: ROOT.into(),
    };
    client.call(auth.user_grant_role(grant)).await?;
    client
        .call(auth.auth_enable(pb::AuthEnableRequest {}))
        .await?;
    Ok(())
}

fn existed<T>(added: Result<T>) -> Result<bool> {
    match added {
        Ok(_) => Ok(false),
        Err(error) if error.ends_with("name already exists") => Ok(true),
        Err(error) => Err(error),
    }
}
