//! The result of a run, as a table and as JSON.

use crate::text;
use serde::Serialize;
use std::time::Duration;

/// What the clients of one workload have observed.
#[derive(Default)]
pub struct Samples {
    /// Of the successful requests.
    pub latencies_us: Vec<u32>,
    pub errors: u64,
    pub first_error: Option<String>,
}

impl Samples {
    pub fn merge(&mut self, other: Self) {
        self.latencies_us.extend(other.latencies_us);
        self.errors += other.errors;
        self.first_error = self.first_error.take().or(other.first_error);
    }
}

#[derive(Debug, PartialEq, Serialize)]
pub struct Latencies {
    p50: f64,
    p90: f64,
    p99: f64,
    p999: f64,
    max: f64,
}

/// The result of one workload.
#[derive(Serialize)]
pub struct Row {
    workload: &'static str,
    /// Successful ones.
    requests: usize,
    pub errors: u64,
    first_error: Option<String>,
    seconds: f64,
    requests_per_second: f64,
    /// None if no request succeeded.
    latency_ms: Option<Latencies>,
    /// Whether a limit on bytes or requests came before the end of `--duration`.
    reached_limit: bool,
}

impl Row {
    pub fn new(
        workload: &'static str,
        samples: Samples,
        elapsed: Duration,
        reached_limit: bool,
    ) -> Self {
        let mut sorted = samples.latencies_us;
        sorted.sort_unstable();
        // The nearest-rank method.
        let at = |per_mille: u64| {
            let rank = (sorted.len() as u64 * per_mille).div_ceil(1000);
            f64::from(sorted[rank as usize - 1]) / 1000.0
        };
        Self {
            workload,
            requests: sorted.len(),
            errors: samples.errors,
            first_error: samples.first_error,
            seconds: elapsed.as_secs_f64(),
            requests_per_second: sorted.len() as f64 / elapsed.as_secs_f64().max(f64::EPSILON),
            latency_ms: (!sorted.is_empty()).then(|| Latencies {
                p50: at(500),
                p90: at(900),
                p99: at(990),
                p999: at(999),
                max: at(1000),
            }),
            reached_limit,
        }
    }

    fn cells(&self) -> [String; 9] {
        let latencies = self
            .latency_ms
            .as_ref()
            .map(|it| [it.p50, it.p90, it.p99, it.p999, it.max]);
        let ms =
            |column: usize| latencies.map_or("-".into(), |all| format!("{:.2} ms", all[column]));
        [
            self.workload.into(),
            self.requests.to_string(),
            self.errors.to_string(),
            format!("{:.0}", self.requests_per_second),
            ms(0),
            ms(1),
            ms(2),
            ms(3),
            ms(4),
        ]
    }
}

/// The output of the command.
#[derive(Default, Serialize)]
pub struct Report {
    pub prefix: String,
    pub clients: u64,
    pub keys: u64,
    pub value_size: u64,
    /// An upper bound: it counts every put that was sent.
    pub bytes_written: u64,
    /// Those that ran to their end.
    pub workloads: Vec<Row>,
    /// Why the run ended early.
    pub error: Option<String>,
    /// Why keys may be left.
    pub cleanup_error: Option<String>,
}

impl Report {
    pub fn is_success(&self) -> bool {
        let has_errors = self.workloads.iter().any(|row| row.errors > 0);
        !has_errors && self.error.is_none() && self.cleanup_error.is_none()
    }

    /// Empty if no workload has finished.
    pub fn table(&self) -> String {
        if self.workloads.is_empty() {
            return String::new();
        }
        let head = [
            "WORKLOAD",
            "REQUESTS",
            "ERRORS",
            "PER SECOND",
            "P50",
            "P90",
            "P99",
            "P99.9",
            "MAX",
        ];
        let mut rows = vec![head.map(String::from)];
        rows.extend(self.workloads.iter().map(Row::cells));
        let mut output = text::table(&rows);
        output += &format!(
            "\nClients: {}. Keys: {}. Value size: {} B. Written: {}.\n",
            self.clients,
            self.keys,
            self.value_size,
            text::bytes(i64::try_from(self.bytes_written).unwrap_or(i64::MAX))
        );
        for row in &self.workloads {
            let (name, seconds) = (row.workload, row.seconds);
            if row.reached_limit {
                output += &format!(
                    "{name} ended after {seconds:.2} s, at --max-bytes or the limit on requests.\n"
                );
            }
            if let Some(error) = &row.first_error {
                output += &format!("First error of {name}: {}\n", text::printable(error));
            }
        }
        output
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn row(latencies_us: Vec<u32>, errors: u64) -> Row {
        let samples = Samples {
            latencies_us,
            errors,
            first_error: None,
        };
        Row::new("put", samples, Duration::from_secs(2), false)
    }

    #[test]
    fn percentiles_are_nearest_ranks_and_errors_are_no_throughput() {
        let all = row((1..=2000).rev().collect(), 7);
        let expected = Latencies {
            p50: 1.0,
            p90: 1.8,
            p99: 1.98,
            p999: 1.998,
            max: 2.0,
        };
        assert_eq!(
            (all.requests_per_second, all.latency_ms),
            (1000.0, Some(expected))
        );
        assert_eq!(row(vec![1500], 0).cells()[4..], ["1.50 ms"; 5]);
        assert_eq!(row(Vec::new(), 3).cells()[1..5], ["0", "3", "0", "-"]);
    }
}
