//! `recover`: brings a secret, a folder, a policy or a mount back from a backup.

use serde::Serialize;
use serde_json::Value;

use super::kv_path::detect_mount;
use super::kv_tree::read_tree;
use super::restore_report::describe_origin;
use super::snapshot_load::{POLL_PAUSE, PastState, read_status, text_field};
use super::{clean_path, exact_args};
use crate::cli::context::{Context, to_failure};
use crate::cli::output::{self, Format};
use crate::cli::progress::{self, Progress};
use crate::cli::{EXIT_SERVER, Failure, Outcome};
use crate::client::{ApiRequest, ApiSecret, Client, ClientError};
use holdfast_backend::logical::snapshot::{OVERWRITE, READ_PARAMETER, RECOVER_PARAMETER, SOURCE_HEADER};
use holdfast_base::runtime::UnixTime;

#[derive(Debug, clap::Args)]
pub(crate) struct Recover {
    /// Recover from this time (RFC 3339) or snapshot file. PATH is then as for "kv get".
    #[arg(long, value_name = "time|file")]
    at: Option<String>,
    /// Also replace secrets and policies that exist.
    #[arg(long)]
    overwrite: bool,
    /// Instead of -at: the id of the loaded snapshot.
    #[arg(long, value_name = "string", default_value = "")]
    snapshot_id: String,
    /// Path to read in the snapshot, if it differs from PATH. It must be in the same mount.
    #[arg(long, value_name = "string")]
    from: Option<String>,
    /// Recover each secret below the folder PATH that is missing or differs. Deletes nothing.
    #[arg(long)]
    recursive: bool,
    /// Only print what would be recovered.
    #[arg(long)]
    dry_run: bool,
    /// Recover a PKI or transit mount, although it lacks later revocations and keys. Also accept a clone's snapshot.
    #[arg(long)]
    force: bool,
    #[arg(value_name = "PATH")]
    args: Vec<String>,
}

/// The result for a folder.
#[derive(Default, Serialize)]
struct FolderReport {
    recovered: Vec<String>,
    /// Those of them that have replaced a live secret.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    replaced: Vec<String>,
    /// Live secrets that differ, and that stay without `-overwrite`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    kept: Vec<String>,
    unchanged: usize,
    /// Number of secrets whose latest version in the snapshot is deleted.
    deleted: usize,
    errors: Vec<String>,
}

pub(super) async fn run(context: &Context, mut recover: Recover) -> Outcome {
    let [path] = exact_args(std::mem::take(&mut recover.args))?;
    if recover.snapshot_id.is_empty() == recover.at.is_none() {
        return Err(Failure::local("Give -snapshot-id or -at: \"operator raft snapshot load\" prints the id"));
    }
    let (source, path) = (clean_path(recover.from.as_ref().unwrap_or(&path)), clean_path(&path));
    if source.is_empty() || path.is_empty() {
        return Err(Failure::local("PATH and -from must not be empty"));
    }
    let client = context.client().await?.with(|config| config.wrap_ttl = None);
    let Some(at) = recover.at.clone() else { return recover.write(context, &client, &source, &path).await };
    if context.is_dry_run() {
        return Err(Failure::local("-at sends several requests: use -dry-run to see its effect"));
    }
    let (source, path) = (api_path(context, &client, &source).await?, api_path(context, &client, &path).await?);
    let (root, force) = (client.with(|config| config.namespace = None), recover.force);
    let work = async |status: &ApiSecret| {
        if let Some(time) = UnixTime::parse_rfc3339(text_field(status, "time")) {
            output::print_error(&format!(
                "Reading {}.",
                describe_origin(context, text_field(status, "data_cluster_id"), time)
            ));
        }
        recover.snapshot_id = text_field(status, "snapshot_id").into();
        recover.write(context, &client, &source, &path).await
    };
    PastState::parse(context, &at).await.while_loaded(context, &root, force, work).await
}

/// Inserts `data/` into a path of KV version 2, as `kv get` does.
async fn api_path(context: &Context, client: &Client, path: &str) -> Result<String, Failure> {
    if path.starts_with("sys/") {
        return Ok(path.into());
    }
    Ok(match detect_mount(context, client, path).await.map_err(no_mount)? {
        (mount, true) => clean_path(&format!("{mount}data/{}", path.get(mount.len()..).unwrap_or_default())),
        (_, false) => path.into(),
    })
}

fn no_mount(failure: Failure) -> Failure {
    failure.context("no mount found (a deleted one is recovered as sys/mounts/PATH)")
}

impl Recover {
    async fn write(&self, context: &Context, client: &Client, source: &str, path: &str) -> Outcome {
        let outcome = match self.recursive {
            true => self.folder(context, client, source, path).await,
            false => self.object(context, client, source, path).await,
        };
        outcome.map_err(|failure| failure.context(format!("Error recovering {path}")))
    }

    async fn object(&self, context: &Context, client: &Client, source: &str, path: &str) -> Outcome {
        let (sender, request) = self.prepare(client, source, path);
        let answer = match context.try_send(&sender, request).await? {
            Err(error) if is_absent(&error) => {
                return Err(Failure::server(format!("the snapshot has no {source} (for a folder, use -recursive)")));
            }
            answer => answer.map_err(to_failure)?.secret().unwrap_or_default(),
        };
        if let Some(uuid) = answer.get("uuid").and_then(Value::as_str) {
            progress::with_spinner("Copying the mount", self.wait_for_mount(client, path, uuid)).await?;
        }
        if exists(&answer) && !is_changed(&answer) {
            return Err(Failure::server("it exists and differs, so nothing was changed: add -overwrite to replace it"));
        }
        if context.format != Format::Table || context.field().is_some() {
            return output::print_secret(context, &answer);
        }
        output::print_line(&match (is_changed(&answer), self.dry_run) {
            (false, _) => format!("Nothing to recover: {path} is as in the snapshot"),
            (true, true) if exists(&answer) => format!("Would replace: {path}"),
            (true, true) => format!("Would recover: {path}"),
            (true, false) => format!("Success! Data recovered to: {path}"),
        });
        Ok(0)
    }

    async fn wait_for_mount(&self, client: &Client, path: &str, uuid: &str) -> Result<(), Failure> {
        let unknown = |failure: Failure| failure.context("the copy has begun, but its outcome could not be read");
        let status = loop {
            tokio::time::sleep(POLL_PAUSE).await;
            let status = read_status(client, &self.snapshot_id).await.map_err(unknown)?.unwrap_or_default();
            if status.get("mount_recovery").is_none_or(|running| running["uuid"] != uuid) {
                break status;
            }
        };
        match client.logical(ApiRequest::get(path)).await {
            Ok(Some(mount)) if text_field(&mount, "uuid") == uuid => Ok(()),
            // A path without a mount has status 400.
            Err(error) if error.status() != Some(400) => Err(unknown(to_failure(error))),
            _ => Err(Failure::server(match text_field(&status, "mount_error") {
                "" => "the snapshot is no longer loaded: load it again",
                reason => reason,
            })),
        }
    }

    async fn folder(&self, context: &Context, client: &Client, source: &str, path: &str) -> Outcome {
        if context.is_dry_run() {
            return Err(Failure::local("-recursive sends many requests: use -dry-run to see them"));
        }
        let listed = folder_to_list(context, client, source).await?;
        let query = [(READ_PARAMETER.to_string(), self.snapshot_id.clone())];
        let names = progress::with_spinner("Reading the folders", read_tree(client, &listed, &query)).await;
        let names = names.map_err(to_failure)?;
        if names.is_empty() {
            return Err(Failure::server(format!("the snapshot has no secret below {source}")));
        }
        let (mut report, bar) = (FolderReport::default(), Progress::default());
        bar.set_total(names.len() as u64);
        let work = async {
            for name in &names {
                bar.add(1);
                let (source, path) = (format!("{source}/{name}"), format!("{path}/{name}"));
                if name.ends_with('/') {
                    report.errors.push(format!("{source}: the token may not list this folder"));
                    continue;
                }
                // HTTP would drop the space at the end of the header, which then names another secret.
                if source != path && name.ends_with([' ', '\t']) {
                    report.errors.push(format!("{source:?}: -from cannot read a name that ends with a space"));
                    continue;
                }
                let (sender, request) = self.prepare(client, &source, &path);
                match sender.send(request).await {
                    Ok(answer) => report.add(path, &answer.secret().unwrap_or_default()),
                    Err(error) if is_absent(&error) => report.deleted += 1,
                    Err(error) if error.status() == Some(403) => report.errors.push(format!(
                        "{path}: permission denied: it needs recover, and read and recover on its source"
                    )),
                    Err(error) => {
                        report.errors.push(format!("Stopped at {path}; you can repeat the command: {error}"));
                        break;
                    }
                }
            }
        };
        progress::with_progress_bar("Recovering the secrets", &bar, work).await;
        report.print(context, self.dry_run)
    }

    /// Uses the method RECOVER, which an older server refuses. It would take a PUT for an ordinary write.
    fn prepare(&self, client: &Client, source: &str, path: &str) -> (Client, ApiRequest) {
        let method = http::Method::from_bytes(b"RECOVER").expect("a valid name of a method");
        let mut request = ApiRequest::new(method, path).query(RECOVER_PARAMETER, &self.snapshot_id);
        request = request.query(OVERWRITE, self.overwrite.to_string());
        // With -at, the flag may be meant for the load.
        let force = self.force && (self.at.is_none() || path.starts_with("sys/mounts/"));
        for (name, is_set) in [("dry_run", self.dry_run), ("force", force)] {
            request.query.extend(is_set.then(|| (name.to_string(), "true".to_string())));
        }
        match source == path {
            true => (client.clone(), request),
            false => (client.with(|config| config.headers.push((SOURCE_HEADER.into(), source.into()))), request),
        }
    }
}

/// Returns the path that lists the secrets below `folder`.
async fn folder_to_list(context: &Context, client: &Client, folder: &str) -> Result<String, Failure> {
    match detect_mount(context, client, folder).await.map_err(no_mount)? {
        (mount, _) if mount == "sys/" => Err(Failure::local("-recursive is only for folders of secrets")),
        (_, false) => Ok(folder.to_string()),
        (mount, true) => match format!("{folder}/").strip_prefix(&format!("{mount}data/")) {
            Some(rest) => Ok(clean_path(&format!("{mount}metadata/{rest}"))),
            None => Err(Failure::local(format!("the secrets of this mount are below {mount}data/"))),
        },
    }
}

impl FolderReport {
    fn add(&mut self, path: String, answer: &ApiSecret) {
        match (is_changed(answer), exists(answer)) {
            (true, exists) => {
                self.replaced.extend(exists.then(|| path.clone()));
                self.recovered.push(path);
            }
            (false, true) => self.kept.push(path),
            (false, false) => self.unchanged += 1,
        }
    }

    fn print(&self, context: &Context, is_dry_run: bool) -> Outcome {
        let FolderReport { recovered, replaced, kept, unchanged, deleted, errors } = self;
        if context.format == Format::Table {
            let verb = if is_dry_run { "Would recover" } else { "Recovered" };
            let replaced: std::collections::BTreeSet<&String> = replaced.iter().collect();
            for path in recovered {
                let note = if replaced.contains(path) { " (replaces the live secret)" } else { "" };
                output::print_line(&format!("{verb}: {path}{note}"));
            }
            kept.iter()
                .for_each(|path| output::print_line(&format!("Kept: {path} (it differs; -overwrite replaces it)")));
            errors.iter().for_each(|error| output::print_error(error));
            let count = recovered.len();
            output::print_line(&format!("{verb} {count}; {unchanged} unchanged; {deleted} deleted in the snapshot"));
        } else {
            output::print_structured(context, self)?;
        }
        Ok(if errors.is_empty() { 0 } else { EXIT_SERVER })
    }
}

fn exists(answer: &ApiSecret) -> bool {
    answer.get("exists") == Some(&Value::Bool(true))
}

fn is_changed(answer: &ApiSecret) -> bool {
    answer.get("changed") != Some(&Value::Bool(false))
}

/// A 404 with a message is not about the snapshot.
fn is_absent(error: &ClientError) -> bool {
    error.status() == Some(404) && error.messages().is_empty()
}
