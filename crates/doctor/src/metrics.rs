//! Reads the Prometheus text format, as far as etcd's own metrics use it: their label values contain no commas or
//! quotes.

/// The text of one scrape.
#[derive(Clone, Debug, Default)]
pub struct Metrics(pub String);

/// One series.
pub struct Sample<'a> {
    labels: &'a str,
    /// Its value, which is finite.
    pub value: f64,
}

impl<'a> Sample<'a> {
    /// The value of a label.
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
    /// Whether the name of any series has this prefix.
    pub fn has_prefix(&self, prefix: &str) -> bool {
        self.0.lines().any(|line| line.starts_with(prefix))
    }

    /// The series of a metric that have a finite value.
    pub fn samples<'a>(&'a self, name: &'a str) -> impl Iterator<Item = Sample<'a>> {
        self.all_samples(name).filter(|it| it.value.is_finite())
    }

    /// The same, with the infinite ones.
    pub(crate) fn all_samples<'a>(&'a self, name: &'a str) -> impl Iterator<Item = Sample<'a>> {
        self.0.lines().filter_map(move |line| {
            let rest = line.strip_prefix(name)?;
            let (labels, rest) = match rest.strip_prefix('{') {
                Some(rest) => rest.rsplit_once('}')?,
                None => ("", rest.strip_prefix(' ')?),
            };
            let value: f64 = rest.split_whitespace().next()?.parse().ok()?;
            (!value.is_nan()).then_some(Sample { labels, value })
        })
    }

    /// The value of a metric that has one series.
    pub fn value(&self, name: &str) -> Option<f64> {
        Some(self.samples(name).next()?.value)
    }

    /// The member that has exported the metrics.
    pub fn member_id(&self) -> Option<u64> {
        let id = self.samples("etcd_server_id").next()?.label("server_id")?;
        u64::from_str_radix(id, 16).ok()
    }

    /// Checks that the metrics are those of a member. A proxy, or a URL with `localhost`, may lead to another one.
    pub fn of_member(self, id: u64) -> crate::Result<Self> {
        match self.member_id() == Some(id) {
            true => Ok(self),
            false => Err("the response is not from this member".into()),
        }
    }

    /// The sum of the histograms of a name whose buckets pass the filter.
    pub fn histogram(&self, name: &str, filter: impl Fn(&Sample<'_>) -> bool) -> Histogram {
        let name = format!("{name}_bucket");
        let bucket = |it: Sample<'_>| Some((it.label("le")?.parse().ok()?, it.value));
        let mut buckets: Vec<(f64, f64)> = self
            .samples(&name)
            .filter(filter)
            .filter_map(bucket)
            .collect();
        buckets.sort_by(|a, b| a.0.total_cmp(&b.0));
        let sum = |same: &[(f64, f64)]| (same[0].0, same.iter().map(|it| it.1).sum());
        Histogram(buckets.chunk_by(|a, b| a.0 == b.0).map(sum).collect())
    }

    /// The 99th percentile of [`histogram`](Self::histogram).
    pub fn p99(&self, name: &str, filter: impl Fn(&Sample<'_>) -> bool) -> Option<f64> {
        self.histogram(name, filter).quantile(0.99)
    }
}

/// Upper bounds in ascending order, each with the number of observations up to it.
#[derive(Clone, Debug, Default)]
pub struct Histogram(Vec<(f64, f64)>);

impl Histogram {
    /// The observations since an earlier state of the same histogram.
    pub fn since(&self, earlier: &Self) -> Self {
        let before = earlier
            .0
            .iter()
            .map(|it| it.1)
            .chain(std::iter::repeat(0.0));
        let added = |(now, before): (&(f64, f64), f64)| (now.0, (now.1 - before).max(0.0));
        Self(self.0.iter().zip(before).map(added).collect())
    }

    /// Whether its p99 may rest on one outlier: it has under 100 observations, and most are within the limit.
    pub(crate) fn is_too_small_for(&self, limit: f64) -> bool {
        let count = self.0.last().map_or(0.0, |it| it.1);
        count < 5.0 || count < 100.0 && self.quantile(0.5).is_some_and(|it| it <= limit)
    }

    /// A quantile above 0, interpolated within its bucket. None if there is no observation.
    pub fn quantile(&self, quantile: f64) -> Option<f64> {
        let rank = quantile * self.0.last().filter(|last| last.1 > 0.0)?.1;
        let (mut lower, mut below) = (0.0, 0.0);
        for &(upper, count) in &self.0 {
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
