//! What a server says once it serves: to its service manager, to a test that has started it, and to a person.

use rusd_proto::shell;
use rusd_settings::{BindAddress, EtcdUrl, Listen};
use std::io::{self, Write};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::path::Path;

/// Where `rusdctl` connects by default.
const DEFAULT_ENDPOINTS: [&str; 2] = ["http://localhost:2379", "http://127.0.0.1:2379"];

/// `listen` has the ports that were bound.
pub(super) fn greet(listen: &Listen, data_dir: &Path, is_dev: bool) {
    rusd_process::notify_service_manager(rusd_process::ServiceState::Ready);
    let Some(endpoint) = listen.client_urls.first().map(reachable) else {
        return;
    };
    rusd_process::logging::show_greeting(&text(listen, &endpoint, data_dir, is_dev));
    if is_dev {
        if let Err(error) = super::throwaway::claim(data_dir) {
            tracing::warn!(%error, "cannot mark the temporary directory; it stays if this server is killed");
        }
        if let Err(error) = writeln!(io::stdout(), "{endpoint}") {
            tracing::warn!(%error, "cannot write the URL to standard output");
        }
        super::throwaway::tidy();
    }
}

/// A listener on all addresses is reached on loopback.
fn reachable(url: &EtcdUrl) -> EtcdUrl {
    let loopback = |address: IpAddr, port| EtcdUrl::tcp(url.scheme(), address.to_string(), port);
    match url.bind_address() {
        Ok(BindAddress::Ip(IpAddr::V4(Ipv4Addr::UNSPECIFIED), port)) => {
            loopback(Ipv4Addr::LOCALHOST.into(), port)
        }
        Ok(BindAddress::Ip(IpAddr::V6(Ipv6Addr::UNSPECIFIED), port)) => {
            loopback(Ipv6Addr::LOCALHOST.into(), port)
        }
        _ => url.clone(),
    }
}

fn text(listen: &Listen, endpoint: &EtcdUrl, data_dir: &Path, is_dev: bool) -> String {
    let mut lines = vec![format!("\nrusd is ready.\n  Endpoint  {endpoint}")];
    let http = listen
        .client_http_urls
        .first()
        .map_or(endpoint.clone(), reachable);
    if listen.has_console && http.host().is_some() {
        lines.push(format!("  Console   {http}/ui/"));
    }
    let data_dir = std::path::absolute(data_dir).unwrap_or_else(|_| data_dir.to_owned());
    let fate = if is_dev { " (deleted at the exit)" } else { "" };
    lines.push(format!("  Data      {}{fate}", shell::path(data_dir)));
    let flag = match DEFAULT_ENDPOINTS.contains(&endpoint.to_string().as_str()) {
        true => String::new(),
        false => format!(" --endpoints={endpoint}"),
    };
    let tls = if endpoint.scheme().is_tls() {
        " --cacert=FILE"
    } else {
        ""
    };
    lines.push(format!(
        "  Try       {}{flag}{tls} put greeting hello\n\n",
        rusdctl()
    ));
    lines.join("\n")
}

/// The tool as this program was called: by a path if that has both.
fn rusdctl() -> String {
    let program = rusd_command_line::original().first().map(Path::new);
    let beside = program.map(|it| it.with_file_name("rusdctl"));
    let beside = beside.filter(|it| it.components().count() > 1 && it.is_file());
    beside.map_or_else(|| "rusdctl".to_owned(), shell::path)
}
