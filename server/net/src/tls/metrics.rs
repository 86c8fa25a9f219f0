//! Reports when the TLS files expire, and which cannot be reloaded. A scrape checks them, so it needs no handshake.

use super::credentials::Credentials;
use prometheus::core::{Collector, Desc};
use prometheus::proto::MetricFamily;
use prometheus::{IntGaugeVec, Opts};
use rusd_doctor::observed::TLS_RELOAD_FAILING;
use rusd_messages::metrics::registered;
use std::sync::{Arc, LazyLock, Mutex, PoisonError, Weak};

const ENDPOINTS: [&str; 2] = ["client", "peer"];
/// In the order of [`Credentials::failing_files`] and [`Credentials::expiries`].
const FILES: [&str; 3] = ["certificate", "ca", "crl"];

static RELOADS: LazyLock<Reloads> = LazyLock::new(|| {
    let help = "1 if a TLS file cannot be loaded, and its previous version is still in use.";
    let gauges = |name, help| IntGaugeVec::new(Opts::new(name, help), &["endpoint", "file"]);
    registered(gauges(TLS_RELOAD_FAILING, help).and_then(|failing| {
        let help = "When the first certificate of a TLS file expires; 0 without that file.";
        Ok(Reloads {
            failing,
            expiry: gauges("rusd_tls_expiry_timestamp_seconds", help)?,
            watched: Arc::default(),
        })
    }))
});

type Watched = Vec<(&'static str, Weak<Credentials>)>;

#[derive(Clone)]
struct Reloads {
    failing: IntGaugeVec,
    expiry: IntGaugeVec,
    watched: Arc<Mutex<Watched>>,
}

/// Reports the files of `credentials` for as long as they are in use. `endpoint` is "client" or "peer".
pub(super) fn watch(endpoint: &'static str, credentials: &Arc<Credentials>) {
    let watched = RELOADS.watched.lock();
    let mut watched = watched.unwrap_or_else(PoisonError::into_inner);
    watched.retain(|(_, credentials)| credentials.strong_count() > 0);
    watched.push((endpoint, Arc::downgrade(credentials)));
}

impl Collector for Reloads {
    fn desc(&self) -> Vec<&Desc> {
        [self.failing.desc(), self.expiry.desc()].concat()
    }

    fn collect(&self) -> Vec<MetricFamily> {
        let watched = self.watched.lock().unwrap_or_else(PoisonError::into_inner);
        for endpoint in ENDPOINTS {
            let own = watched.iter().filter(|(of, _)| *of == endpoint);
            let own = Vec::from_iter(own.filter_map(|(_, credentials)| credentials.upgrade()));
            let states = Vec::from_iter(own.iter().map(|it| it.failing_files()));
            for (position, file) in FILES.into_iter().enumerate() {
                let is_failing = states.iter().any(|state| state[position]);
                let gauge = self.failing.with_label_values(&[endpoint, file]);
                gauge.set(is_failing.into());
            }
            let expiries = Vec::from_iter(own.iter().map(|it| it.expiries()));
            for (position, file) in FILES.into_iter().take(2).enumerate() {
                let first = expiries.iter().filter_map(|it| it[position]).min();
                let gauge = self.expiry.with_label_values(&[endpoint, file]);
                gauge.set(first.unwrap_or(0));
            }
        }
        [self.failing.collect(), self.expiry.collect()].concat()
    }
}
