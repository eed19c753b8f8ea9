//! `migrate from-snapshot`: converts a snapshot of Vault or OpenBao to one of Holdfast. It needs no server.

use std::collections::BTreeMap;
use std::io::IsTerminal;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::cli::commands::exact_args;
use crate::cli::commands::key_share::read_stdin;
use crate::cli::context::{Context, normalize_namespace};
use crate::cli::output::{self, Format};
use crate::cli::progress::{Progress, with_progress_bar};
use crate::cli::{Failure, Outcome, prompt};
use holdfast_backend::import::{FindingKind, ImportError, ImportResult, Report};
use holdfast_base::runtime::Pool;
use holdfast_base::runtime::disk::FileOptions;
use holdfast_base::secret::Secret;
use holdfast_config::Config;
use holdfast_migration::{ConvertOptions, ForeignSnapshot, OpenSnapshot, ProgressFn, Summary, Workspace};
use holdfast_node::seal::kms::create_kms;
use holdfast_node::unseal::auto_unseal::{CheckSchedule, Seal};

/// A configuration needs a listener. This one is never opened.
const UNUSED_LISTENER: &str = "127.0.0.1:0";

/// The path of the findings about the old configuration.
const CONFIGURATION: &str = "(configuration)";

/// The findings of every conversion, whatever the snapshot contains.
const GENERAL_FINDINGS: [(&str, &str); 4] = [
    ("(lifetimes)", "a snapshot lacks max_lease_ttl and default_lease_ttl: copy them from the old configuration"),
    (
        "(batch tokens)",
        "the old unseal keys and a snapshot can forge them for one maximum TTL: when clients no longer need theirs, \
         write to sys/rotate/batch-token-key",
    ),
    ("(other tokens)", "wrapping tokens in the format jwt, and codes and access tokens of the OIDC provider, end"),
    ("(identity tokens)", "without `issuer` in identity/oidc/config, they name the new api_addr"),
];

#[derive(Debug, clap::Args)]
pub struct FromSnapshot {
    /// File for the new snapshot. It must not exist.
    #[arg(long, value_name = "string")]
    output: Option<PathBuf>,
    /// Print only the report, and write no snapshot.
    #[arg(long)]
    dry_run: bool,
    /// An unseal key of the old cluster. May be given several times. "-" reads keys from standard input, one a line.
    /// The command asks for missing keys on the terminal.
    #[arg(long, value_name = "string")]
    unseal_key: Vec<String>,
    /// An unseal key of a namespace with a seal of its own, as PATH=KEY, or PATH=@FILE with one key a line. May be given
    /// several times. The seal of the new cluster then opens that namespace. Without its keys, it stays behind.
    #[arg(long, value_name = "string")]
    namespace_unseal_key: Vec<String>,
    /// The old server's configuration file, or its directory. May be given several times. Its seal opens the snapshot
    /// of a cluster with a KMS, and the report says whether this server accepts the rest.
    #[arg(long, value_name = "string")]
    config: Vec<PathBuf>,
    /// Gives the mounts of a type that this server lacks to an external plugin, as secret/TYPE=NAME or auth/TYPE=NAME. May be
    /// given several times. The mounts of the old catalog's plugins need no flag.
    #[arg(long, value_name = "key=value", value_parser = crate::cli::args::parse_pair)]
    plugin: Vec<(String, String)>,
    /// Directory for temporary files, which are encrypted. The default is that of -output, or else TMPDIR.
    #[arg(long, value_name = "string")]
    temp_dir: Option<PathBuf>,
    #[arg(value_name = "SNAPSHOT")]
    args: Vec<String>,
}

pub async fn run(context: &Context, args: FromSnapshot) -> Outcome {
    let [input] = exact_args(args.args)?.map(PathBuf::from);
    let folder = args.temp_dir.or_else(|| Some(args.output.as_ref()?.parent()?.to_path_buf()));
    let workspace = Workspace::new(&context.runtime, folder.unwrap_or_else(std::env::temp_dir));
    let output = match args.output {
        _ if args.dry_run => None,
        Some(path) if file_size(context, &path).await.is_none() => Some(path),
        Some(path) => {
            return Err(Failure::local(format!("{} exists: move it aside, or name another file", path.display())));
        }
        None => {
            return Err(Failure::local(
                "Name the new snapshot with -output=FILE, or get only the report with -dry-run",
            ));
        }
    };
    // Unlike a server's configuration, this one may consist of a seal alone, or name any storage.
    let (disk, environment) = (&context.runtime.disk, crate::server::environment_variables());
    let interfaces = context.runtime.net.interfaces().unwrap_or_default();
    let config = holdfast_config::load_dev(disk, &args.config, &environment, &interfaces, UNUSED_LISTENER).await;
    if let Err(error @ holdfast_config::ConfigError::Read { .. }) = &config {
        return Err(Failure::local(format!("Error reading the configuration: {error}")));
    }

    let namespace_shares = read_namespace_shares(context, &args.namespace_unseal_key).await?;
    let size = file_size(context, &input).await.unwrap_or_default();
    let read = move |progress: ProgressFn<'_>| ForeignSnapshot::read(workspace, &input, progress);
    let snapshot = run_step(context, "Reading the old snapshot", size, read).await?;
    let size = snapshot.size();
    if let Some((kind, _)) =
        args.plugin.iter().find(|(kind, _)| !kind.starts_with("secret/") && !kind.starts_with("auth/"))
    {
        return Err(Failure::local(format!("-plugin: expected secret/TYPE or auth/TYPE, not {kind:?}")));
    }
    let mut opened = match (snapshot.seal.threshold(), &config) {
        (Some(threshold), _) => {
            snapshot.open_with_shares(&read_shares(context, &args.unseal_key, threshold)?).map_err(failure)?
        }
        (None, Ok(config)) => open_with_kms(context, snapshot, config).await?,
        (None, Err(error)) => {
            return Err(Failure::local(format!(
                "Error reading the seal: {error}\nGive a file with only the seal as -config."
            )));
        }
    };

    let user_lockout = config.as_ref().map(|config| config.user_lockout.clone()).unwrap_or_default();
    let consequences = config.as_ref().map(|config| config.consequences.clone()).unwrap_or_default();
    let max_lease_ttl = config.map_or(holdfast_config::DEFAULT_LEASE_TTL, |config| config.max_lease_ttl);
    let options = ConvertOptions {
        catalog: crate::catalog::all(),
        builtin_rows: crate::features::builtin_rows(),
        max_lease_ttl,
        user_lockout,
        plugins: args.plugin.iter().cloned().collect(),
        dry_run: output.is_none(),
    };
    let convert = move |progress: ProgressFn<'_>| {
        opened.unseal_namespaces(namespace_shares)?;
        opened.convert(&options, progress)
    };
    let (mut summary, converted) = run_step(context, "Converting the records", size, convert).await?;
    if !args.config.is_empty() {
        let loaded = holdfast_config::load(disk, &args.config, &environment, &interfaces).await;
        report_config(&mut summary.report, loaded, consequences);
    }
    GENERAL_FINDINGS.into_iter().for_each(|(subject, change)| summary.report.note_change(subject, change));
    match context.format {
        Format::Table => output::print_line(&format_report(&summary)),
        _ => drop(output::print_structured(context, &summary)?),
    }

    if let Some((converted, path)) = converted.zip(output) {
        let (size, name) = (converted.size(), path.display().to_string());
        run_step(context, "Writing the new snapshot", size, move |progress| converted.write(&path, progress)).await?;
        if context.format == Format::Table {
            let program = &context.brand.program;
            output::print_line(&format!(
                "\nSuccess! Wrote {name}. Try it with: {program} server -restore={name} -rehearsal\nWhen the old cluster \
                 has stopped, start the first node without -rehearsal, in an empty data directory."
            ));
        }
    }
    Ok(0)
}

/// Runs a step that blocks its thread, and shows how many of its `bytes` it has processed.
async fn run_step<T: Send + 'static>(
    context: &Context,
    what: &str,
    bytes: u64,
    step: impl FnOnce(ProgressFn<'_>) -> ImportResult<T> + Send + 'static,
) -> Result<T, Failure> {
    if !std::io::stderr().is_terminal() {
        output::print_error(&format!("{what}..."));
    }
    let progress = Progress::default();
    progress.set_total(bytes);
    let counter = progress.clone();
    let work = context.runtime.offload.run(Pool::Compute, move || step(&|bytes| counter.add(bytes)));
    with_progress_bar(what, &progress, work).await.map_err(failure)
}

fn failure(error: ImportError) -> Failure {
    Failure::local(format!("Error taking over the snapshot: {error}"))
}

/// Returns `None` if the file cannot be opened.
async fn file_size(context: &Context, path: &Path) -> Option<u64> {
    context.runtime.disk.open(path, FileOptions::READ).await.ok()?.size().await.ok()
}

fn read_shares(context: &Context, given: &[String], threshold: usize) -> Result<Vec<Secret>, Failure> {
    let mut shares = Vec::new();
    for key in given {
        match key.as_str() {
            "-" => shares.extend(read_stdin()?.split_whitespace().map(Secret::from)),
            key => shares.push(Secret::from(key)),
        }
    }
    while shares.len() < threshold && std::io::stdin().is_terminal() && !context.global.non_interactive {
        let question = format!("Unseal key {} of {threshold} (will be hidden): ", shares.len() + 1);
        shares
            .push(Secret::new(prompt::read_hidden(&question, std::io::stderr()).map_err(Failure::local)?.into_bytes()));
    }
    Ok(shares)
}

/// Returns the keys by the path of their namespace.
async fn read_namespace_shares(context: &Context, given: &[String]) -> Result<BTreeMap<String, Vec<Secret>>, Failure> {
    let mut shares: BTreeMap<String, Vec<Secret>> = BTreeMap::new();
    for pair in given {
        let parsed = pair.split_once('=').and_then(|(path, key)| Some((normalize_namespace(path)?, key)));
        let (path, key) =
            parsed.ok_or_else(|| Failure::local("-namespace-unseal-key must be PATH=KEY or PATH=@FILE"))?;
        let keys = shares.entry(path).or_default();
        match key.strip_prefix('@') {
            Some(file) => {
                let bytes = context.runtime.disk.read(Path::new(file)).await;
                let bytes = bytes.map_err(|error| Failure::local(format!("Error reading {file}: {error}")))?;
                let text = holdfast_base::text::decode(&bytes);
                let text = text.map_err(|error| Failure::local(format!("Error reading {file}: {error}")))?;
                keys.extend(text.split_whitespace().map(Secret::from));
            }
            None => keys.push(Secret::from(key)),
        }
    }
    Ok(shares)
}

async fn open_with_kms(context: &Context, snapshot: ForeignSnapshot, config: &Config) -> Result<OpenSnapshot, Failure> {
    let (environment, mut seals) = (Arc::new(crate::server::environment_variables()), Vec::new());
    for stanza in config.seals.iter().filter(|stanza| stanza.kind.name() == snapshot.seal.kind) {
        let kms = create_kms(stanza, &context.runtime, &environment).await;
        let kms = kms.map_err(|error| Failure::local(format!("Error reading the seal: {error}")))?;
        let (name, checks) = (stanza.name.clone(), CheckSchedule::default());
        seals.push(Seal { name, kind: stanza.kind, disabled: stanza.disabled, kms, checks });
    }
    seals.sort_by_key(|seal| seal.disabled);
    snapshot.open_with_kms(&seals).await.map_err(failure)
}

/// Adds what this server would say about the old configuration. `without_storage` has the consequences of its other
/// stanzas, which are known even if the storage is refused.
fn report_config(
    report: &mut Report,
    loaded: Result<Config, holdfast_config::ConfigError>,
    without_storage: Vec<String>,
) {
    let changes = match loaded {
        Err(error) => [vec![format!("a server does not start with it: {error}")], without_storage],
        Ok(config) => {
            config.later.iter().for_each(|key| report.leave_out(CONFIGURATION, format!("{key} has no effect")));
            [config.warnings, config.consequences]
        }
    };
    changes.into_iter().flatten().for_each(|change| report.note_change(CONFIGURATION, change));
}

fn format_report(summary: &Summary) -> String {
    let Summary { product, version, seal, report } = summary;
    let mut lines = vec![format!("Snapshot of {product:?} {version}, with the seal {seal}"), "\nTaken over:".into()];
    let width = report.imported.keys().map(String::len).max().unwrap_or(0);
    for (path, counts) in &report.imported {
        let counts: Vec<String> = counts.iter().map(|(what, count)| format!("{what}: {count}")).collect();
        lines.push(format!("  {path:width$}  {}", counts.join(", ")));
    }
    for (kind, title) in [(FindingKind::LeftOut, "Left out"), (FindingKind::Changed, "Changed, or needs an operator")] {
        let findings: Vec<_> = report.findings.iter().filter(|finding| finding.kind == kind).collect();
        lines.push(format!("\n{title}:{}", if findings.is_empty() { " nothing" } else { "" }));
        // Names come from the old cluster's users, and must not control the terminal.
        let line = |path: &str, reason: &str| format!("  {path}: {reason}").replace(char::is_control, " ");
        lines.extend(findings.iter().map(|finding| line(&finding.path, &finding.reason)));
    }
    if report.unlisted_findings > 0 {
        lines.push(format!("\nThe report has no room for {} further findings.", report.unlisted_findings));
    }
    lines.join("\n")
}
