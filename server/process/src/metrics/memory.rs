//! The memory limit, and how close the process is to it.

use crate::{MemoryUse, Pressure};
use prometheus::IntGauge;
use prometheus::core::{Collector, Desc};
use prometheus::proto::MetricFamily;

/// Reads the memory use at each scrape. It exports nothing if the system does not report it.
pub(super) struct Memory([IntGauge; 3]);

impl Memory {
    pub(super) fn new() -> prometheus::Result<Self> {
        Ok(Self([
            IntGauge::new("rusd_memory_limit_bytes", "The memory limit in force.")?,
            IntGauge::new(
                "rusd_memory_used_bytes",
                "Resident memory without file-backed pages, and what cgroup v2 charges for sockets.",
            )?,
            IntGauge::new(
                "rusd_memory_pressure",
                "1 while writes are slowed down for lack of memory, 2 while they are rejected, else 0.",
            )?,
        ]))
    }
}

impl Collector for Memory {
    fn desc(&self) -> Vec<&Desc> {
        self.0.iter().flat_map(IntGauge::desc).collect()
    }

    fn collect(&self) -> Vec<MetricFamily> {
        // Free pages do not count as used.
        crate::allocator::release(false);
        let Some((limit, used)) = crate::memory_limit().zip(crate::used_bytes()) else {
            return Vec::new();
        };
        let memory = MemoryUse {
            used_bytes: used,
            limit_bytes: limit,
        };
        let pressure = match memory.pressure() {
            Pressure::Ample | Pressure::None => 0,
            Pressure::Slowed => 1,
            Pressure::Rationed | Pressure::Full | Pressure::Critical => 2,
        };
        for (gauge, value) in self.0.iter().zip([limit, used, pressure]) {
            gauge.set(i64::try_from(value).unwrap_or(i64::MAX));
        }
        self.0.iter().flat_map(IntGauge::collect).collect()
    }
}
