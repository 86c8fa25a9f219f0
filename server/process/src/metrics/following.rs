//! Counters of what somebody else counts: read when asked.

use prometheus::IntCounter;
use prometheus::core::{Collector, Desc};
use prometheus::proto::MetricFamily;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, PoisonError};

static HIDES_TRAFFIC: AtomicBool = AtomicBool::new(false);

/// Omits the traffic of the network namespace from now on. The lengths of compressed entries can reveal their content.
pub fn hide_traffic() {
    HIDES_TRAFFIC.store(true, Ordering::Relaxed);
}

/// Counters, each with the total that it follows.
pub(super) struct Following {
    /// One scrape at a time adds what is new.
    scrape: Mutex<()>,
    counters: [(IntCounter, Total); 4],
}

/// None if the system does not report the total. The counter is then left out.
type Total = fn() -> Option<u64>;

impl Following {
    pub(super) fn new() -> prometheus::Result<Self> {
        let counter = IntCounter::new;
        Ok(Self {
            scrape: Mutex::new(()),
            counters: [
                (
                    counter(
                        "etcd_network_client_grpc_received_bytes_total",
                        "Bytes of the messages received from gRPC and gateway clients.",
                    )?,
                    || Some(rusd_proto::codec::received_bytes()),
                ),
                (
                    counter(
                        "etcd_network_client_grpc_sent_bytes_total",
                        "Bytes of the messages sent to gRPC and gateway clients.",
                    )?,
                    || Some(rusd_proto::codec::sent_bytes()),
                ),
                // A process alone is counted nowhere.
                (
                    counter(
                        "process_network_receive_bytes_total",
                        "Bytes received over the network, by whoever shares it with this process.",
                    )?,
                    || octets("InOctets"),
                ),
                (
                    counter(
                        "process_network_transmit_bytes_total",
                        "Bytes sent over the network, by whoever shares it with this process.",
                    )?,
                    || octets("OutOctets"),
                ),
            ],
        })
    }
}

impl Collector for Following {
    fn desc(&self) -> Vec<&Desc> {
        self.counters.iter().flat_map(|(c, _)| c.desc()).collect()
    }

    fn collect(&self) -> Vec<MetricFamily> {
        let _one = self.scrape.lock().unwrap_or_else(PoisonError::into_inner);
        let mut families = Vec::new();
        for (counter, total) in &self.counters {
            if let Some(total) = total() {
                counter.inc_by(total.saturating_sub(counter.get()));
                families.extend(counter.collect());
            }
        }
        families
    }
}

/// What the network namespace of this process has received or sent, as the kernel counts it.
fn octets(name: &str) -> Option<u64> {
    if HIDES_TRAFFIC.load(Ordering::Relaxed) {
        return None;
    }
    let netstat = std::fs::read_to_string("/proc/self/net/netstat").ok()?;
    ip_extension(&netstat, name)
}

/// A number of the `IpExt` section: a line of names, and one of values.
fn ip_extension(netstat: &str, name: &str) -> Option<u64> {
    let mut lines = netstat
        .lines()
        .filter_map(|line| line.strip_prefix("IpExt: "));
    let (names, values) = (lines.next()?, lines.next()?);
    let place = names.split_whitespace().position(|found| found == name)?;
    values.split_whitespace().nth(place)?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn p_13_traffic_is_found_by_name() {
        let netstat = "TcpExt: SyncookiesSent InOctets\nTcpExt: 1 2\n\
                       IpExt: InNoRoutes InOctets OutOctets\nIpExt: 3 4 5\n";
        assert_eq!(ip_extension(netstat, "InOctets"), Some(4));
        assert_eq!(ip_extension(netstat, "OutOctets"), Some(5));
        assert_eq!(ip_extension(netstat, "InMcastPkts"), None);
        assert_eq!(ip_extension("", "InOctets"), None);
    }
}
