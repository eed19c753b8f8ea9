//! Fuzz targets. Code that reads external input must accept any bytes without a panic, within bounds of memory and
//! time, and keep its guarantees.
//! `corpus/TARGET/` has initial inputs, and inputs that found bugs.
#![allow(clippy::print_stdout, clippy::print_stderr, reason = "a tool for developers")]
#![allow(clippy::missing_panics_doc, reason = "a target reports a bug by a panic")]

mod bounds;
mod discovery;
mod field_formats;
mod foreign_snapshot;
mod incident;
mod log_segment;
mod mongodb;
mod outside;
mod server;
mod text;
mod wire;

use bounds::Bounds;

/// A target, which accepts any bytes.
pub type Target = fn(&[u8]);

pub const TARGETS: &[(&str, Target)] = &[
    ("path", text::fuzz_path),
    ("policy", text::fuzz_policy),
    ("policy-name", text::fuzz_policy_name),
    ("policy-template", text::fuzz_policy_template),
    ("name-template", text::fuzz_name_template),
    ("config", text::fuzz_config),
    ("auto-join", discovery::fuzz_auto_join),
    ("dns-answer", discovery::fuzz_dns_answer),
    ("template", text::fuzz_template),
    ("head", wire::fuzz_head),
    ("body", wire::fuzz_body),
    ("frame", wire::fuzz_frames),
    ("json", field_formats::fuzz_json),
    ("der", field_formats::fuzz_der),
    ("env-file", text::fuzz_env_file),
    ("ldif", field_formats::fuzz_ldif),
    ("foreign-snapshot", foreign_snapshot::fuzz_foreign_snapshot),
    ("incident", incident::fuzz_incident),
    ("log-segment", log_segment::fuzz_log_segment),
    ("mongodb", mongodb::fuzz_mongodb),
    ("plugin-greeting", outside::fuzz_plugin_greeting),
    ("redis-reply", outside::fuzz_redis_reply),
    ("request", server::fuzz_requests),
];

/// Runs the target with this name, and panics if the input takes too much memory or time.
pub fn run(name: &str, data: &[u8]) {
    let found = TARGETS.iter().find(|(known, _)| *known == name);
    let (_, target) = found.unwrap_or_else(|| panic!("no target is called {name:?}"));
    let bounds = match name {
        // Starts a server, and may create several RSA keys.
        "request" => Bounds { mebibytes: 256, seconds: 15 },
        // Repeats its input up to the limits.
        "json" => Bounds { mebibytes: 128, seconds: 10 },
        // A record may expand to 32 MiB, and is then parsed.
        "foreign-snapshot" => Bounds { mebibytes: 256, seconds: 10 },
        // gzip expands its input up to a thousand times.
        "incident" => Bounds { mebibytes: 256, seconds: 10 },
        _ => Bounds { mebibytes: 64, seconds: 2 },
    };
    bounds::run_bounded(bounds, || target(data));
}

#[cfg(test)]
#[allow(clippy::disallowed_methods, reason = "the corpus is files of this repository")]
mod tests {
    use std::path::Path;

    /// Runs each target with its corpus, so that fixed bugs stay fixed. This also works without libFuzzer.
    #[test]
    fn the_corpus_passes() {
        for (name, _) in super::TARGETS {
            let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("corpus").join(name);
            let entries =
                std::fs::read_dir(&directory).unwrap_or_else(|error| panic!("{}: {error}", directory.display()));
            let mut files: Vec<_> = entries.map(|entry| entry.expect("a directory entry").path()).collect();
            files.sort();
            assert!(!files.is_empty(), "{name} has no corpus");
            for file in files {
                println!("{}", file.display());
                super::run(name, &std::fs::read(&file).expect("a readable file"));
            }
        }
    }
}
