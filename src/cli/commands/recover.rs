//! `recover`: brings a secret, a folder, a policy or a mount back from the loaded snapshot.

use serde::Serialize;
use serde_json::Value;

use super::kv_path::detect_mount;
use super::kv_tree::read_tree;
use super::snapshot_load::{POLL_PAUSE, read_status, text_field};
use super::{clean_path, exact_args};
use crate::cli::context::{Context, to_failure};
use crate::cli::output::{self, Format};
use crate::cli::progress::{self, Progress};
use crate::cli::{EXIT_SERVER, Failure, Outcome};
use crate::client::{ApiRequest, ApiSecret, Client, ClientError};
use holdfast_backend::logical::snapshot::{READ_PARAMETER, RECOVER_PARAMETER, SOURCE_HEADER};

#[derive(Debug, clap::Args)]
pub(crate) struct Recover {
    /// Id of the loaded snapshot. Required.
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
    /// Recover a PKI mount, although it loses the revocations since the snapshot.
    #[arg(long)]
    force: bool,
    #[arg(value_name = "PATH")]
    args: Vec<String>,
}

/// The result for a folder.
#[derive(Default, Serialize)]
struct FolderReport {
    recovered: Vec<String>,
    unchanged: usize,
    /// Number of secrets whose latest version in the snapshot is deleted.
    deleted: usize,
    errors: Vec<String>,
}

pub(super) async fn run(context: &Context, mut recover: Recover) -> Outcome {
    let [path] = exact_args(std::mem::take(&mut recover.args))?;
    if recover.snapshot_id.is_empty() {
        return Err(Failure::local("Give -snapshot-id: \"operator raft snapshot load\" prints it"));
    }
    let (source, path) = (clean_path(recover.from.as_ref().unwrap_or(&path)), clean_path(&path));
    if source.is_empty() || path.is_empty() {
        return Err(Failure::local("PATH and -from must not be empty"));
    }
    let client = context.client().await?.with(|config| config.wrap_ttl = None);
    let outcome = match recover.recursive {
        true => recover.folder(context, &client, &source, &path).await,
        false => recover.object(context, &client, &source, &path).await,
    };
    outcome.map_err(|failure| failure.context(format!("Error recovering {path}")))
}

impl Recover {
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
        if context.format != Format::Table || context.field().is_some() {
            return output::print_secret(context, &answer);
        }
        output::print_line(&match (is_changed(&answer), self.dry_run) {
            (false, _) => format!("Nothing to recover: {path} is as in the snapshot"),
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
                    Ok(answer) if is_changed(&answer.secret().unwrap_or_default()) => report.recovered.push(path),
                    Ok(_) => report.unchanged += 1,
                    Err(error) if is_absent(&error) => report.deleted += 1,
                    Err(error) if error.status() == Some(403) => report.errors.push(format!(
                        "{path}: permission denied: it needs the capability recover, and read on its source"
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
        for (name, is_set) in [("dry_run", self.dry_run), ("force", self.force)] {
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
    let unknown = |failure: Failure| failure.context("no mount found (a deleted one is recovered as sys/mounts/PATH)");
    match detect_mount(context, client, folder).await.map_err(unknown)? {
        (mount, _) if mount == "sys/" => Err(Failure::local("-recursive is only for folders of secrets")),
        (_, false) => Ok(folder.to_string()),
        (mount, true) => match format!("{folder}/").strip_prefix(&format!("{mount}data/")) {
            Some(rest) => Ok(clean_path(&format!("{mount}metadata/{rest}"))),
            None => Err(Failure::local(format!("the secrets of this mount are below {mount}data/"))),
        },
    }
}

impl FolderReport {
    fn print(&self, context: &Context, is_dry_run: bool) -> Outcome {
        let FolderReport { recovered, unchanged, deleted, errors } = self;
        if context.format == Format::Table {
            let verb = if is_dry_run { "Would recover" } else { "Recovered" };
            recovered.iter().for_each(|path| output::print_line(&format!("{verb}: {path}")));
            errors.iter().for_each(|error| output::print_error(error));
            let count = recovered.len();
            output::print_line(&format!("{verb} {count}; {unchanged} unchanged; {deleted} deleted in the snapshot"));
        } else {
            output::print_structured(context, self)?;
        }
        Ok(if errors.is_empty() { 0 } else { EXIT_SERVER })
    }
}

fn is_changed(answer: &ApiSecret) -> bool {
    answer.get("changed") != Some(&Value::Bool(false))
}

/// A 404 with a message is not about the snapshot.
fn is_absent(error: &ClientError) -> bool {
    error.status() == Some(404) && error.messages().is_empty()
}
