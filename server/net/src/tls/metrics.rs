//! Reports the TLS files that cannot be reloaded. A scrape checks them itself, so a fault shows without a handshake.

use super::credentials::Credentials;
use prometheus::core::{Collector, Desc};
use prometheus::proto::MetricFamily;
use prometheus::{IntGaugeVec, Opts};
use rusd_doctor::observed::TLS_RELOAD_FAILING;
use rusd_messages::metrics::registered;
use std::sync::{Arc, LazyLock, Mutex, PoisonError, Weak};

const ENDPOINTS: [&str; 2] = ["client", "peer"];
/// In the order of [`Credentials::failing_files`].
const FILES: [&str; 3] = ["certificate", "ca", "crl"];

static RELOADS: LazyLock<Reloads> = LazyLock::new(|| {
    let help = "1 if a TLS file cannot be loaded, and its previous version is still in use.";
    let gauges = IntGaugeVec::new(Opts::new(TLS_RELOAD_FAILING, help), &["endpoint", "file"]);
    registered(gauges.map(|failing| Reloads {
        failing,
        watched: Arc::default(),
    }))
});

type Watched = Vec<(&'static str, Weak<Credentials>)>;

#[derive(Clone)]
struct Reloads {
    failing: IntGaugeVec,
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
        self.failing.desc()
    }

    fn collect(&self) -> Vec<MetricFamily> {
        let watched = self.watched.lock().unwrap_or_else(PoisonError::into_inner);
        for endpoint in ENDPOINTS {
            let own = watched.iter().filter(|(of, _)| *of == endpoint);
            let states: Vec<_> = own
                .filter_map(|(_, credentials)| Some(credentials.upgrade()?.failing_files()))
                .collect();
            for (position, file) in FILES.into_iter().enumerate() {
                let is_failing = states.iter().any(|state| state[position]);
                let gauge = self.failing.with_label_values(&[endpoint, file]);
                gauge.set(is_failing.into());
            }
        }
        self.failing.collect()
    }
}
