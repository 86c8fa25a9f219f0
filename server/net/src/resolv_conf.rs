//! Reads `/etc/resolv.conf`. Like glibc and Go, it skips what it does not know.

use domain::resolv::stub::conf::ResolvConf;
use std::net::IpAddr;
use std::time::Duration;
use tracing::debug;

const PATH: &str = "/etc/resolv.conf";

/// The system's settings, or the defaults if the file cannot be read.
pub(crate) async fn read() -> ResolvConf {
    let content = tokio::fs::read(PATH).await.unwrap_or_default();
    parse(&String::from_utf8_lossy(&content))
}

/// The library's parser stops at its first error, so it gets one setting at a time.
pub(crate) fn parse(text: &str) -> ResolvConf {
    let mut conf = ResolvConf::new();
    let mut set = |setting: &str| {
        if let Err(error) = conf.parse(&mut setting.as_bytes()) {
            debug!(%error, setting, "skipping a setting of {PATH}");
        }
    };
    // The library would resolve a host name. An IPv6 address may have a zone.
    let is_address = |word: &str| {
        word.split('%')
            .next()
            .is_some_and(|it| it.parse::<IpAddr>().is_ok())
    };
    for line in text.lines() {
        let line = line.split(['#', ';']).next().unwrap_or_default();
        match &line.split_whitespace().collect::<Vec<_>>()[..] {
            ["options", options @ ..] => {
                options.iter().for_each(|it| set(&format!("options {it}")))
            }
            ["nameserver", server, ..] if !is_address(server) => {}
            _ => set(line),
        }
    }
    conf.options.timeout = conf.options.timeout.max(Duration::from_secs(1));
    conf.finalize();
    conf
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn o_03_what_is_unknown_is_skipped() {
        let conf = parse(
            "lookup file bind\nnameserver 192.0.2.1 # old\nnameserver localhost\nnameserver 192.0.2.2;new\n\
             search a.test # b.test\noptions ndots:x attempts:3 timeout:0\n",
        );
        let servers: Vec<_> = conf.servers.iter().map(|it| it.addr.to_string()).collect();
        assert_eq!(servers, ["192.0.2.1:53", "192.0.2.2:53"]);
        let search = conf
            .options
            .search
            .as_slice()
            .iter()
            .filter(|it| !it.is_root());
        assert_eq!(Vec::from_iter(search.map(|it| it.to_string())), ["a.test"]);
        assert_eq!(
            (conf.options.attempts, conf.options.timeout.as_secs()),
            (3, 1)
        );
    }
}
