//! Programs that run beside a test.

use std::path::Path;
use std::process::Child;

use rustix::process::{Pid, Signal, kill_process};

use super::poll_until;

/// A program that is killed when it is dropped.
pub struct Running(pub Child);

impl Running {
    #[track_caller]
    pub fn signal(&self, signal: Signal) {
        let pid = i32::try_from(self.0.id()).ok().and_then(Pid::from_raw).expect("a process id");
        kill_process(pid, signal).expect("it runs");
    }

    #[track_caller]
    pub fn wait_for_exit(&mut self) -> Option<i32> {
        poll_until("the program ends", 40, || self.0.try_wait().expect("a child")).code()
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Returns the content of a file, once it has this text.
#[track_caller]
pub fn wait_for_text(file: &Path, text: &str) -> String {
    poll_until(&format!("{} holds {text:?}", file.display()), 30, || {
        std::fs::read_to_string(file).ok().filter(|found| found.contains(text))
    })
}
