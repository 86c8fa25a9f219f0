//! The Usage service: which prefixes and clients use this member.
//!
//! ```text
//!   key index ---------------------------------------------------> sizes
//!   operations, watchers --> meter --> sample (keys, bounded) ---> activity --> metrics
//!   call ------------------> meter --> accounts (exact, bounded) -> clients -->
//!                                         `----------------------.
//!   listeners, streams ----> table (open connections) -----------+-> connections
//! ```
//!
//! Requests only append and add. All grouping and sorting is done by the call that asks, on the blocking pool.

mod accounts;
mod activity;
mod clients;
mod connections;
mod meter;
mod metrics;
mod operations;
mod renewed;
mod sample;
mod sizes;
mod table;
mod watchers;
mod window;

pub(crate) use meter::StreamMeter;
pub(crate) use operations::CountedRange;
pub use table::ConnectionTable;
pub(crate) use watchers::{Creating, StreamWatches};

use crate::own::invalid;
use meter::Meter;
use rusd_proto::{Code, EtcdError};
use std::sync::Arc;
use tokio::sync::{Mutex, Semaphore};

/// Reports that are computed at a time. Further ones wait.
const REPORTS_MAX: usize = 2;

impl crate::Api {
    /// Measures usage with these settings, in place of the defaults.
    pub fn with_usage(self, settings: rusd_settings::Usage) -> Self {
        let usage = Usage::new(settings);
        Self { usage, ..self }
    }

    /// Gives it the table of the listeners, which are older than it. Call this before it serves clients.
    pub fn set_connections(&self, table: Arc<ConnectionTable>) {
        self.usage.meter.table.get_or_init(|| table);
    }
}

/// The state of the service.
#[derive(Debug)]
pub(crate) struct Usage {
    meter: Arc<Meter>,
    reports: Arc<Semaphore>,
    metrics: Mutex<metrics::Cached>,
}

impl Default for Usage {
    fn default() -> Self {
        Self::new(rusd_settings::Usage::default())
    }
}

impl Usage {
    fn new(settings: rusd_settings::Usage) -> Self {
        Self {
            meter: Arc::new(Meter::new(settings)),
            reports: Arc::new(Semaphore::new(REPORTS_MAX)),
            metrics: Mutex::default(),
        }
    }

    /// Computes a report. It does not queue for the reader threads, because a flood of reads may be what it is to find.
    async fn report<T: Send + 'static>(
        &self,
        compute: impl FnOnce(&Meter) -> T + Send + 'static,
    ) -> Result<T, EtcdError> {
        if !self.meter.settings.tracking {
            return Err(EtcdError::Unreadable {
                code: Code::FailedPrecondition,
                text:
                    "rusd: this member counts no requests: start it without --usage-tracking=false"
                        .into(),
            });
        }
        let turn = self.reports.clone().acquire_owned().await;
        let meter = self.meter.clone();
        let report = tokio::task::spawn_blocking(move || {
            let _turn = turn;
            compute(&meter)
        });
        report.await.map_err(|_| EtcdError::Stopped)
    }
}

/// A limit of a request, with its default for 0.
fn limit(field: &str, asked: u32, default: usize, max: usize) -> Result<usize, EtcdError> {
    match asked as usize {
        0 => Ok(default),
        asked if asked <= max => Ok(asked),
        _ => Err(invalid(format!(
            "rusd: {field} {asked} is too large: the maximum is {max}"
        ))),
    }
}
