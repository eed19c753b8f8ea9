//! Runs several tasks at once. A task may add further tasks.

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;

use crate::cli::Failure;
use crate::cli::progress::{self, Progress};

/// Runs all tasks, at most `parallel` at once, and shows the progress as `what`. The newest task runs first, so the
/// queue holds only the names of the folders that are open.
pub async fn run_all<T, F>(what: &str, parallel: usize, mut tasks: Vec<T>, run: impl Fn(T) -> F) -> Result<(), Failure>
where
    F: Future<Output = Result<Vec<T>, Failure>>,
{
    let progress = Progress::default();
    let work = async {
        let mut running = FuturesUnordered::new();
        let mut known = tasks.len() as u64;
        loop {
            progress.set_total(known);
            while running.len() < parallel
                && let Some(task) = tasks.pop()
            {
                running.push(run(task));
            }
            let Some(result) = running.next().await else { return Ok(()) };
            let added: Vec<T> = result?;
            known += added.len() as u64;
            tasks.extend(added);
            progress.add(1);
        }
    };
    progress::with_progress_bar(what, &progress, work).await
}
