//! The processes below a program. A wrapper such as `sh -c` or `npm start` may end at a signal, and leave the real program
//! running. A process group would reach them too, but would take the terminal from the program.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use rustix::process::{Pid, Signal, getpid, kill_process};

use holdfast_base::runtime::Disk;

const LOOK: Duration = Duration::from_millis(20);

/// The id and the start time of each process. An id alone may be used again.
#[derive(Default)]
pub(super) struct Descendants(BTreeMap<i32, String>);

impl Descendants {
    /// Adds the present descendants of this process.
    pub async fn add_present(&mut self, disk: &Disk) {
        let mut children = BTreeMap::<i32, Vec<(i32, String)>>::new();
        for id in
            disk.list(Path::new("/proc")).await.unwrap_or_default().iter().filter_map(|entry| entry.name.parse().ok())
        {
            if let Some((parent, start)) = read_status(disk, id).await {
                children.entry(parent).or_default().push((id, start));
            }
        }
        let mut parents = vec![getpid().as_raw_nonzero().get()];
        while let Some(parent) = parents.pop() {
            for (id, start) in children.remove(&parent).unwrap_or_default() {
                parents.push(id);
                self.0.insert(id, start);
            }
        }
    }

    /// Asks those that are left to end, and kills them after `patience`.
    pub async fn end(mut self, disk: &Disk, patience: Duration) {
        self.signal(disk, Some(Signal::TERM)).await;
        let all_ended = async {
            while self.signal(disk, None).await {
                tokio::time::sleep(LOOK).await;
            }
        };
        if tokio::time::timeout(patience, all_ended).await.is_err() {
            self.signal(disk, Some(Signal::KILL)).await;
        }
    }

    /// Returns whether any still runs.
    async fn signal(&mut self, disk: &Disk, signal: Option<Signal>) -> bool {
        for (id, start) in self.0.clone() {
            if read_status(disk, id).await.is_none_or(|(_, present)| present != start) {
                self.0.remove(&id);
            } else if let Some((process, signal)) = Pid::from_raw(id).zip(signal) {
                let _ = kill_process(process, signal);
            }
        }
        !self.0.is_empty()
    }
}

/// Returns the parent and the start time of a process that runs. proc(5) numbers them 4 and 22.
async fn read_status(disk: &Disk, id: i32) -> Option<(i32, String)> {
    let bytes = disk.read(Path::new(&format!("/proc/{id}/stat"))).await.ok()?;
    let text = String::from_utf8_lossy(&bytes);
    let fields = Vec::from_iter(text.rsplit_once(") ")?.1.split(' '));
    Some((fields.get(1)?.parse().ok()?, fields.get(19).filter(|_| fields[0] != "Z")?.to_string()))
}
