//! What this process uses, as Prometheus' own clients show it: read from the system when asked.
//!
//! The collector of `prometheus` 0.13 is not used, because it drops the fractions of CPU seconds.

use procfs_core::FromRead;
use procfs_core::process::Stat;
use prometheus::core::{Collector, Desc};
use prometheus::proto::MetricFamily;
use prometheus::{Counter, Gauge};
use std::sync::{Mutex, PoisonError};

/// CPU, memory, files and start of this process. What the system does not tell is left out.
pub(super) struct Usage {
    cpu_seconds: Counter,
    /// One scrape at a time adds what is new.
    scrape: Mutex<()>,
    gauges: [Gauge; 8],
    /// Seconds since the epoch.
    booted: Option<u64>,
}

impl Usage {
    pub(super) fn new() -> prometheus::Result<Self> {
        let boot = std::fs::read_to_string("/proc/stat").unwrap_or_default();
        let booted = boot.lines().find_map(|line| line.strip_prefix("btime "));
        Ok(Self {
            cpu_seconds: Counter::new(
                "process_cpu_seconds_total",
                "Seconds of processor time, of user and system.",
            )?,
            scrape: Mutex::new(()),
            gauges: [
                Gauge::new("process_resident_memory_bytes", "Memory that is resident.")?,
                Gauge::new("process_virtual_memory_bytes", "Virtual memory.")?,
                Gauge::new(
                    "process_start_time_seconds",
                    "When the process was started, in seconds since the epoch.",
                )?,
                Gauge::new("process_threads", "Threads of the operating system.")?,
                Gauge::new("process_open_fds", "Open files.")?,
                Gauge::new("process_max_fds", "Files that may be open.")?,
                Gauge::new("os_fd_used", "Files this process has open.")?,
                Gauge::new("os_fd_limit", "Files this process may have open.")?,
            ],
            booted: booted.and_then(|seconds| seconds.trim().parse().ok()),
        })
    }
}

impl Collector for Usage {
    fn desc(&self) -> Vec<&Desc> {
        let gauges = self.gauges.iter().flat_map(Collector::desc);
        self.cpu_seconds.desc().into_iter().chain(gauges).collect()
    }

    fn collect(&self) -> Vec<MetricFamily> {
        let stat = Stat::from_file("/proc/self/stat").ok();
        let mut families = Vec::new();
        let ticks = crate::ticks_per_second();
        if let Some(stat) = &stat {
            let _one = self.scrape.lock().unwrap_or_else(PoisonError::into_inner);
            let new = (stat.utime + stat.stime) as f64 / ticks - self.cpu_seconds.get();
            self.cpu_seconds.inc_by(new.max(0.0));
            families.extend(self.cpu_seconds.collect());
        }
        let start = stat.as_ref().zip(self.booted);
        let stat = stat.as_ref();
        let files = crate::open_files().map(|files| files as f64);
        let files_max = crate::open_files_limit().map(|limit| limit as f64);
        let values = [
            stat.map(|s| (s.rss * crate::page_bytes()) as f64),
            stat.map(|s| s.vsize as f64),
            start.map(|(s, booted)| booted as f64 + s.starttime as f64 / ticks),
            stat.map(|s| s.num_threads as f64),
            files,
            files_max,
            files.or(Some(0.0)),
            files_max.or(Some(i64::MAX as f64)),
        ];
        for (gauge, value) in self.gauges.iter().zip(values) {
            if let Some(value) = value {
                gauge.set(value);
                families.extend(gauge.collect());
            }
        }
        families
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn p_13_a_process_is_read_whatever_its_name_is() {
        let fields = "S 1 1 1 0 -1 4194560 100 0 0 0 12 34 5 6 20 0 26 0 789 4096 7 18446744073709551615 1 1";
        for name in ["rusd", "a b", "x) R 1 2 (y"] {
            let text = format!("42 ({name}) {fields}{}", " 0".repeat(10));
            let stat = Stat::from_read(text.as_bytes()).unwrap();
            let read = (
                stat.utime + stat.stime,
                stat.num_threads,
                stat.starttime,
                stat.vsize,
                stat.rss,
            );
            assert_eq!(read, (46, 26, 789, 4096, 7), "{name}");
        }
        for damaged in ["", "42 (rusd", "42 (rusd) S 1 2", "42 (rusd) S x"] {
            assert!(Stat::from_read(damaged.as_bytes()).is_err(), "{damaged}");
        }
    }

    #[cfg(target_os = "linux")]
    #[test]
    fn p_13_processor_time_has_fractions_of_a_second() {
        let usage = Usage::new().unwrap();
        let ticks = crate::ticks_per_second();
        let seconds = || {
            let families = usage.collect();
            let name = "process_cpu_seconds_total";
            let cpu = families.iter().find(|family| family.get_name() == name);
            cpu.unwrap().get_metric()[0].get_counter().get_value()
        };
        let before = seconds();
        while seconds() == before {
            std::hint::spin_loop();
        }
        assert!(seconds() - before < 1.0);
        assert!(ticks >= 1.0);
    }
}
