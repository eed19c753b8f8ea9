//! The samples of one measurement, and their percentiles and histogram.

use std::time::Duration;

/// Upper bounds of the histogram's buckets in microseconds. The thresholds of `vault.raft.commitTime` are among them.
const BOUNDS: [u64; 12] = [50, 100, 250, 500, 1000, 2500, 5000, 10_000, 25_000, 50_000, 100_000, 250_000];

pub struct Latencies {
    sorted: Vec<Duration>,
    /// The time in which all writers took their samples.
    elapsed: Duration,
}

#[derive(Debug, PartialEq, Eq)]
pub struct Bucket {
    /// The longest latency that the bucket counts. The last bucket has no bound.
    pub bound: Option<Duration>,
    /// Number of samples above the bound of the bucket before.
    pub count: usize,
}

impl Latencies {
    pub fn new(mut samples: Vec<Duration>, elapsed: Duration) -> Latencies {
        samples.sort_unstable();
        Latencies { sorted: samples, elapsed }
    }

    pub fn count(&self) -> usize {
        self.sorted.len()
    }

    pub fn per_second(&self) -> u64 {
        (self.count() as u128 * 1_000_000).checked_div(self.elapsed.as_micros()).unwrap_or(0) as u64
    }

    pub fn mean(&self) -> Duration {
        self.sorted.iter().sum::<Duration>().div_f64(self.count().max(1) as f64)
    }

    /// Returns the shortest latency that `per_mille` of 1,000 samples do not exceed (the nearest rank).
    pub fn quantile(&self, per_mille: usize) -> Duration {
        let rank = (self.count() * per_mille).div_ceil(1000);
        self.sorted.get(rank.saturating_sub(1)).copied().unwrap_or_default()
    }

    pub fn p99(&self) -> Duration {
        self.quantile(990)
    }

    pub fn histogram(&self) -> Vec<Bucket> {
        let bounds = BOUNDS.into_iter().map(Duration::from_micros).map(Some).chain([None]);
        let mut rest = self.sorted.as_slice();
        let bucket = |bound: Option<Duration>| {
            let count = rest.partition_point(|sample| bound.is_none_or(|bound| *sample <= bound));
            rest = &rest[count..];
            Bucket { bound, count }
        };
        bounds.map(bucket).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quantiles_are_nearest_ranks() {
        let latencies = Latencies::new((1..=200).rev().map(Duration::from_millis).collect(), Duration::from_secs(4));
        let quantiles = [500, 990, 999, 1000].map(|per_mille| latencies.quantile(per_mille).as_millis());
        assert_eq!(quantiles, [100, 198, 200, 200]);
        assert_eq!((latencies.per_second(), latencies.mean()), (50, Duration::from_micros(100_500)));
    }

    #[test]
    fn each_sample_is_in_one_bucket() {
        let samples = [0, 50, 51, 25_000, 25_001, 9_000_000].map(Duration::from_micros).to_vec();
        let counts: Vec<_> = Latencies::new(samples, Duration::ZERO).histogram().iter().map(|b| b.count).collect();
        assert_eq!(counts, [2, 1, 0, 0, 0, 0, 0, 0, 1, 1, 0, 0, 1]);
    }
}
