//! Asks git about a checkout. The build scripts use this file too.

use std::path::Path;
use std::process::Command;

/// `ci/qualify` writes these files before it builds the release, and no program contains them.
const WITHOUT_RESULTS: [&str; 2] = [":!ci/qualification.json", ":!docs/qualification.md"];

/// Returns the commit of the checkout in `root`, with `-dirty` if tracked files differ from it.
pub fn current_commit(root: &Path) -> Option<String> {
    let commit = run_git(root, &["rev-parse", "--short=12", "HEAD"])?;
    let status = ["--no-optional-locks", "status", "--porcelain", "--untracked-files=no", "--"];
    let changes = run_git(root, &[&status[..], &WITHOUT_RESULTS].concat())?;
    Some(if changes.is_empty() { commit } else { format!("{commit}-dirty") })
}

/// Returns the output of git, or `None` if git fails or is missing, or if `root` is no checkout.
pub fn run_git(root: &Path, arguments: &[&str]) -> Option<String> {
    // Otherwise git would answer for another repository, in whose folder the sources were unpacked.
    if !root.join(".git").exists() {
        return None;
    }
    let output = Command::new("git").args(arguments).current_dir(root).output().ok()?;
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).trim().to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_results_of_a_qualification_leave_a_checkout_clean() {
        let folder = tempfile::tempdir().expect("a folder");
        let root = folder.path();
        let files = ["ci/qualification.json", "docs/qualification.md", "ci/release"];
        let write = |file: &str, text: &str| std::fs::write(root.join(file), text).expect("it is written");
        for name in ["ci", "docs", ".git"] {
            std::fs::create_dir(root.join(name)).expect("it is created");
        }
        for file in files {
            write(file, "committed");
        }
        let commit = "-c user.name=test -c user.email=test@example.com -c commit.gpgsign=false commit -m first";
        for command in ["init", "add .", commit] {
            run_git(root, &Vec::from_iter(command.split(' '))).expect(command);
        }
        let is_dirty = files.map(|file| {
            write(file, "changed");
            current_commit(root).expect("a commit").ends_with("-dirty")
        });
        assert_eq!(is_dirty, [false, false, true]);
    }
}
