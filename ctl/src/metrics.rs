//! Reads the Prometheus text format, as far as etcd's own metrics use it: their label values contain no commas or
//! quotes.

/// The text of one scrape.
#[derive(Clone, Debug, Default)]
pub struct Metrics(pub String);

/// One series.
pub struct Sample<'a> {
    labels: &'a str,
    pub value: f64,
}

impl<'a> Sample<'a> {
    pub fn label(&self, name: &str) -> Option<&'a str> {
        let mut pairs = self.labels.split(',');
        pairs.find_map(|pair| {
            pair.strip_prefix(name)?
                .strip_prefix("=\"")?
                .strip_suffix('"')
        })
    }
}

impl Metrics {
    pub fn has_prefix(&self, prefix: &str) -> bool {
        self.0.lines().any(|line| line.starts_with(prefix))
    }

    pub fn samples<'a>(&'a self, name: &'a str) -> impl Iterator<Item = Sample<'a>> {
        self.0.lines().filter_map(move |line| {
            let rest = line.strip_prefix(name)?;
            let (labels, rest) = match rest.strip_prefix('{') {
                Some(rest) => rest.rsplit_once('}')?,
                None => ("", rest.strip_prefix(' ')?),
            };
            let value: f64 = rest.split_whitespace().next()?.parse().ok()?;
            value.is_finite().then_some(Sample { labels, value })
        })
    }

    /// The 99th percentile of the histogram whose buckets pass the filter, interpolated within its bucket. None if the
    /// histogram is absent or empty.
    pub fn p99(&self, name: &str, filter: impl Fn(&Sample<'_>) -> bool) -> Option<f64> {
        let name = format!("{name}_bucket");
        let bucket = |it: Sample<'_>| Some((it.label("le")?.parse().ok()?, it.value));
        let mut buckets: Vec<(f64, f64)> = self
            .samples(&name)
            .filter(filter)
            .filter_map(bucket)
            .collect();
        buckets.sort_by(|a, b| a.0.total_cmp(&b.0));
        let rank = 0.99 * buckets.last().filter(|last| last.1 > 0.0)?.1;
        let (mut lower, mut below) = (0.0, 0.0);
        for (upper, count) in buckets {
            if !upper.is_finite() {
                break;
            }
            if count >= rank {
                return Some(lower + (upper - lower) * (rank - below) / (count - below));
            }
            (lower, below) = (upper, count);
        }
        Some(lower)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn percentiles_are_interpolated_per_series() {
        let metrics = Metrics(
            r#"# HELP h_bucket text
h_bucket{To="a",le="1"} 98
h_bucket{To="a",le="2"} 100
h_bucket{To="a",le="+Inf"} 100
h_bucket{To="slow",le="2"} 0
h_bucket{To="slow",le="+Inf"} 1e+02
h_bucket{To="empty",le="+Inf"} 0
h_bucket_other 7
h_bucket{broken"#
                .into(),
        );
        let to = |peer| metrics.p99("h", |it| it.label("To") == Some(peer));
        assert_eq!(
            [to("a"), to("slow"), to("empty"), to("absent")],
            [Some(1.5), Some(2.0), None, None]
        );
        assert_eq!(metrics.samples("h_bucket").count(), 6);
    }
}
