//! All names of an IP address. In Kubernetes a pod has one for each service that selects it.

use crate::resolv_conf;
use domain::resolv::StubResolver;
use domain::resolv::stub::conf::ResolvConf;
use std::net::IpAddr;
use std::{fs, io};
use tokio::task::spawn_blocking;
use tracing::debug;

const HOSTS: &str = "/etc/hosts";

/// The names in the hosts file or, if it has none, those in the DNS. Go looks in the same order.
pub(super) async fn all(address: IpAddr) -> io::Result<Vec<String>> {
    let read = |path| String::from_utf8_lossy(&fs::read(path).unwrap_or_default()).into_owned();
    let listed = spawn_blocking(move || in_hosts(&read(HOSTS), address)).await?;
    if !listed.is_empty() {
        return Ok(listed);
    }
    Ok(in_dns(resolv_conf::read().await, address).await)
}

fn in_hosts(hosts: &str, address: IpAddr) -> Vec<String> {
    let mut names = Vec::new();
    for line in hosts.lines() {
        let mut words = line
            .split('#')
            .next()
            .unwrap_or_default()
            .split_whitespace();
        // An IPv6 address may have a zone.
        let listed = words
            .next()
            .and_then(|word| word.split('%').next()?.parse::<IpAddr>().ok());
        if listed.is_some_and(|listed| listed.to_canonical() == address) {
            names.extend(words.map(str::to_owned));
        }
    }
    names
}

async fn in_dns(conf: ResolvConf, address: IpAddr) -> Vec<String> {
    match StubResolver::from_conf(conf).lookup_addr(address).await {
        Ok(found) => found.iter().map(|name| name.to_string()).collect(),
        Err(error) => {
            debug!(%address, %error, "reverse DNS lookup failed");
            Vec::new()
        }
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;
    use domain::base::iana::Rcode;
    use domain::base::{Message, MessageBuilder, Name};
    use domain::rdata::Ptr;
    use tokio::net::UdpSocket;

    const ADDRESS: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(192, 0, 2, 1));

    #[test]
    fn t_05_every_name_in_the_hosts_file_counts() {
        let hosts = "192.0.2.1 a b # c\n#192.0.2.1 d\n192.0.2.10 e\n\n::ffff:192.0.2.1\tf\n";
        assert_eq!(in_hosts(hosts, ADDRESS), ["a", "b", "f"]);
    }

    #[tokio::test]
    async fn t_05_every_ptr_record_counts() {
        let names = ["192-0-2-1.clients.test", "etcd-0.peers.test"];
        let server = UdpSocket::bind("127.0.0.1:0").await.unwrap();
        let mut conf = resolv_conf::parse("lookup file bind\nnameserver 127.0.0.1\n");
        conf.servers[0].addr = server.local_addr().unwrap();
        let answer = async {
            let mut bytes = [0; 512];
            let (length, client) = server.recv_from(&mut bytes).await.unwrap();
            let query = Message::from_octets(&bytes[..length]).unwrap();
            let asked = query.sole_question().unwrap().into_qname();
            assert_eq!(asked.to_string(), "1.2.0.192.in-addr.arpa");
            let mut answer = MessageBuilder::new_vec()
                .start_answer(&query, Rcode::NOERROR)
                .unwrap();
            for name in names {
                answer
                    .push((&asked, 1, Ptr::new(Name::vec_from_str(name).unwrap())))
                    .unwrap();
            }
            server.send_to(answer.as_slice(), client).await.unwrap();
        };
        assert_eq!(tokio::join!(in_dns(conf, ADDRESS), answer).0, names);
        // Each handshake has a resolver of its own, whose tasks must end with it.
        for _ in 0..100 {
            tokio::task::yield_now().await;
        }
        assert_eq!(
            tokio::runtime::Handle::current()
                .metrics()
                .num_alive_tasks(),
            0
        );
    }
}
