//! Divides the runs of a sweep between several machines.

use std::ops::Range;
use std::str::FromStr;

/// One of several parts of a sweep. Each run belongs to exactly one part.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Shard {
    /// Number of this part, from 0.
    index: u64,
    count: u64,
}

impl Shard {
    pub const WHOLE: Shard = Shard { index: 0, count: 1 };

    /// Whether this part runs `seed` of the scenario at this position in the sweep.
    pub fn contains(self, position: usize, seed: u64) -> bool {
        seed % self.count == self.remainder(position)
    }

    /// Returns how many of these seeds of a scenario this part runs.
    pub fn count_runs(self, position: usize, seeds: &Range<u64>) -> u64 {
        let below = |end: u64| end / self.count + u64::from(end % self.count > self.remainder(position));
        below(seeds.end).saturating_sub(below(seeds.start))
    }

    /// The remainder changes with the scenario, so that all parts get their share of the slow seeds with RocksDB, and
    /// a sweep of one seed is divided too.
    fn remainder(self, position: usize) -> u64 {
        (self.index + position as u64) % self.count
    }
}

impl FromStr for Shard {
    type Err = String;

    fn from_str(text: &str) -> Result<Shard, String> {
        let numbers = text.split_once('/').and_then(|(part, count)| Some((part.parse().ok()?, count.parse().ok()?)));
        match numbers {
            Some((part @ 1.., count @ ..=COUNT_MAX)) if part <= count => Ok(Shard { index: part - 1, count }),
            _ => Err(format!("expected PART/COUNT such as 2/4, with PART from 1 to COUNT and COUNT up to {COUNT_MAX}")),
        }
    }
}

impl std::fmt::Display for Shard {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}/{}", self.index + 1, self.count)
    }
}

const COUNT_MAX: u64 = 10_000;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_run_is_in_exactly_one_shard() {
        for (count, position) in (1..=5).flat_map(|count| (0..7).map(move |position| (count, position))) {
            let shards: Vec<Shard> = (1..=count).map(|part| format!("{part}/{count}").parse().unwrap()).collect();
            for seed in 3..20 {
                assert_eq!(shards.iter().filter(|shard| shard.contains(position, seed)).count(), 1);
            }
            for shard in shards {
                let runs = (3..20).filter(|seed| shard.contains(position, *seed)).count();
                assert_eq!(shard.count_runs(position, &(3..20)), runs as u64);
            }
        }
    }

    #[test]
    fn wrong_shards_are_refused() {
        for text in ["0/4", "5/4", "1/0", "2", "a/b", "-1/2", "1/10001", ""] {
            assert!(text.parse::<Shard>().is_err(), "{text}");
        }
    }
}
