//! The time without writes after the active node falls silent, with the shortest and with the default timeouts.

use crate::cluster::Cluster;
use crate::load::{measure_failover_after, quantile};

pub async fn measure(clusters: Vec<Cluster>, rounds: usize) -> Result<String, String> {
    let mut table = format!("{:<10} {:>10} {:>10} {:>10}\n", "server", "multiplier", "median ms", "longest ms");
    for mut cluster in clusters {
        for multiplier in [1, 5] {
            cluster.set_multiplier(multiplier).await?;
            let mut gaps = Vec::new();
            for _ in 0..rounds {
                gaps.push(measure_failover_after(&mut cluster, Cluster::freeze).await?);
            }
            gaps.sort();
            let [median, longest] = [0.5, 1.0].map(|share| quantile(&gaps, share).as_millis());
            table += &format!("{:<10} {multiplier:>10} {median:>10} {longest:>10}\n", cluster.name);
        }
    }
    Ok(table)
}
