//! `operator raft snapshot`: its subcommands, and `save` and `inspect`.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;

use bytes::Bytes;
use futures_util::StreamExt;
use serde_json::{Value, json};

use super::restore_report::describe_origin;
use super::snapshot_mounts::mount_paths;
use super::{exact_args_alt_message, snapshot_auto, snapshot_load, snapshot_restore};
use crate::cli::context::{Context, to_failure};
use crate::cli::output::{self, Format};
use crate::cli::progress::{self, Progress};
use crate::cli::{EXIT_SERVER, Failure, Outcome, data, table};
use crate::client::{ApiRequest, ApiResponse, Client};
use holdfast_base::archive::pairs::PairReader;
use holdfast_base::archive::{ArchiveError, ArchivePart, Meta, Reader, WITH_TEXT_KEYS};
use holdfast_base::records::key_text;
use holdfast_base::runtime::UnixTime;
use holdfast_base::runtime::disk::{File, FileOptions};

/// This command groups the subcommands for snapshots of a cluster's whole state.
#[derive(Debug, clap::Subcommand)]
pub(crate) enum SnapshotCommand {
    /// Show and configure snapshots that the active node takes by schedule.
    #[command(subcommand)]
    Auto(snapshot_auto::Auto),
    /// Show the content of a snapshot file. Needs no server, but asks yours for the paths of the mounts if it answers.
    Inspect(Inspect),
    /// Restore the state of the cluster from a snapshot file, a time or an undo file.
    Restore(snapshot_restore::Restore),
    /// Save the state of the cluster into a file.
    Save(Save),
    /// Load a snapshot beside the live data, to recover from it.
    Load(snapshot_load::Load),
    /// Unload the loaded snapshot.
    Unload(snapshot_load::Unload),
}

#[derive(Debug, clap::Args)]
pub struct Inspect {
    /// Show the number of keys of each kind, and their size.
    #[arg(long, value_name = "bool", num_args = 0..=1, require_equals = true, default_value = "true",
        default_missing_value = "true", value_parser = crate::cli::args::parse_boolean)]
    details: bool,
    /// Number of path segments of a key that form its kind.
    #[arg(long, value_name = "int", value_parser = crate::cli::args::parse_unsigned, default_value = "2")]
    depth: u64,
    /// Count only keys whose names begin with this.
    #[arg(long, value_name = "string", default_value = "")]
    filter: String,
    #[arg(value_name = "<file>")]
    args: Vec<String>,
}

#[derive(Debug, clap::Args)]
pub struct Save {
    /// Save the loaded snapshot with this id instead of the live data.
    #[arg(long, value_name = "string")]
    snapshot_id: Option<String>,
    #[arg(value_name = "<file>")]
    args: Vec<String>,
}

pub(crate) async fn execute(context: &Context, snapshot: SnapshotCommand) -> Outcome {
    match snapshot {
        SnapshotCommand::Auto(auto) => snapshot_auto::run(context, auto).await,
        SnapshotCommand::Inspect(args) => inspect(context, args).await,
        SnapshotCommand::Restore(args) => snapshot_restore::restore(context, args).await,
        SnapshotCommand::Save(args) => save(context, args).await,
        SnapshotCommand::Load(args) => snapshot_load::load(context, args).await,
        SnapshotCommand::Unload(args) => snapshot_load::unload(context, args).await,
    }
}

/// Reads the archive to its end before it renames the file, so that an incomplete archive never has the requested name.
async fn save(context: &Context, save: Save) -> Outcome {
    let [path] = exact_args_alt_message(save.args)?;
    let failed = |reason: String| Failure::server(format!("Error taking the snapshot: {reason}"));
    let target = holdfast_base::runtime::real::rename_target(Path::new(&path));
    let target = target.map_err(|error| failed(format!("{path}: {error}")))?;
    let (disk, unfinished) = (&context.runtime.disk, format!("{}.unfinished", target.display()));
    let mut client = context.client().await?;
    let request = match save.snapshot_id.as_deref() {
        None => ApiRequest::get("sys/storage/raft/snapshot"),
        Some("") => return Err(Failure::local("Give the id of a loaded snapshot with -snapshot-id")),
        Some(id) => ApiRequest::get(format!("{}/{id}/export", snapshot_load::PATH)),
    };
    context.check_dry_run(&client, &request)?;
    if save.snapshot_id.is_some() {
        client = snapshot_load::active_client(&client).await?;
    }
    let file = disk.open(Path::new(&unfinished), FileOptions { truncate: true, ..FileOptions::WRITE }).await;
    let file = file.map_err(|error| failed(data::open_error(&path, &error)))?;
    let (mut reader, mut offset, progress) = (Reader::default(), 0, Progress::default());
    let saving = async {
        let taken = client.download(request, async |part: Bytes| {
            for read in reader.push(&part).map_err(io::Error::other)? {
                match read {
                    ArchivePart::Meta(meta) => progress.set_total(meta.size),
                    ArchivePart::State(bytes) => progress.add(bytes.len()),
                }
            }
            let length = part.len() as u64;
            file.write_at(offset, part).await?;
            offset += length;
            Ok(())
        });
        taken.await.map_err(|error| failed(error.to_string()))?;
        reader.finish().map_err(|error| failed(error.to_string()))?;
        file.sync().await.map_err(|error| failed(error.to_string()))?;
        disk.rename(Path::new(&unfinished), &target).await.map_err(|error| failed(error.to_string()))
    };
    let saved = progress::with_progress_bar("Saving the snapshot", &progress, saving).await;
    if saved.is_err() {
        // If the file stays, its name shows that it is not a complete backup.
        let _ = disk.remove(Path::new(&unfinished)).await;
    } else if save.snapshot_id.is_some() {
        output::print_error(
            "WARNING! A restore of this file undoes all later changes, including the revocations of tokens.",
        );
    }
    saved.map(|()| 0)
}

/// Sends a file as the body of a request, and shows `what` with the progress.
pub(super) async fn upload_file(
    client: &Client,
    request: ApiRequest,
    file: File,
    what: &str,
) -> Result<ApiResponse, Failure> {
    let progress = Progress::default();
    progress.set_total(file.size().await.map_err(|error| Failure::server(error.to_string()))?);
    let sent = progress.clone();
    let pieces = file.into_stream().inspect(move |piece| sent.add(piece.as_ref().map_or(0, Bytes::len)));
    let answer =
        progress::with_progress_bar(what, &progress, client.upload(request, pieces)).await.map_err(to_failure)?;
    if answer.status.is_redirection() {
        return Err(Failure::server("the server redirected the upload: give the active node with -address"));
    }
    Ok(answer)
}

pub(super) async fn open(context: &Context, path: &str) -> Result<File, Failure> {
    let opened = context.runtime.disk.open(Path::new(path), FileOptions::READ).await;
    opened.map_err(|error| {
        let text = format!("Error opening snapshot file: {}", data::open_error(path, &error));
        Failure::server(text).with_exit_code(EXIT_SERVER)
    })
}

async fn inspect(context: &Context, mut inspect: Inspect) -> Outcome {
    let [path] = exact_args_alt_message(std::mem::take(&mut inspect.args))?;
    let file = open(context, &path).await?;
    let failed = |error: &dyn std::fmt::Display| Failure::local(format!("Error reading snapshot: {error}"));
    let mut found = ArchiveSummary::new(&inspect);
    let progress = Progress::default();
    progress.set_total(file.size().await.map_err(|error| failed(&error))?);
    let (mut reader, mut pieces) = (Reader::default(), file.into_stream());
    let reading = async {
        while let Some(piece) = pieces.next().await {
            let piece = piece.map_err(|error| failed(&error))?;
            progress.add(piece.len());
            for part in reader.push(&piece).map_err(|error| failed(&error))? {
                found.add_part(part).map_err(|error| failed(&error))?;
            }
        }
        found.time = reader.data_time();
        reader.finish().map(drop).map_err(|error| failed(&error))
    };
    progress::with_progress_bar("Reading the snapshot", &progress, reading).await?;
    if context.format != Format::Table {
        return output::print_structured(context, &found.to_json());
    }
    let has_mounts = found.meta.holdfast.is_some() && found.kinds.keys().any(|name| name.starts_with("logical/"));
    let paths = if inspect.details && has_mounts { mount_paths(context).await } else { BTreeMap::new() };
    output::print_line(&found.to_text(inspect.details, &paths));
    // The table has the form of Vault's, which scripts read.
    if let (Some(own), Some(time)) = (&found.meta.holdfast, found.time) {
        output::print_error(&format!("\nThe snapshot has {}.", describe_origin(context, &own.cluster_id, time)));
    }
    Ok(0)
}

/// The content of an archive.
struct ArchiveSummary {
    meta: Meta,
    time: Option<UnixTime>,
    pairs: PairReader,
    depth: usize,
    filter: String,
    kinds: BTreeMap<String, (u64, u64)>,
    total: u64,
}

impl ArchiveSummary {
    fn new(inspect: &Inspect) -> ArchiveSummary {
        ArchiveSummary {
            meta: Meta::default(),
            time: None,
            pairs: PairReader::default(),
            depth: usize::try_from(inspect.depth).unwrap_or(usize::MAX).max(1),
            filter: inspect.filter.clone(),
            kinds: BTreeMap::new(),
            total: 0,
        }
    }

    fn add_part(&mut self, part: ArchivePart) -> Result<(), ArchiveError> {
        match part {
            ArchivePart::Meta(meta) => self.meta = *meta,
            ArchivePart::State(bytes) => {
                self.pairs.push(&bytes);
                while let Some((key, value)) = self.pairs.next_pair()? {
                    let name = self.key_kind(&key);
                    if name.starts_with(&self.filter) {
                        let kind = name.split('/').take(self.depth).collect::<Vec<_>>().join("/");
                        let size = (key.len() + value.len()) as u64;
                        let (count, sum) = self.kinds.entry(kind).or_default();
                        (*count, *sum, self.total) = (*count + 1, *sum + size, self.total + size);
                    }
                }
            }
        }
        Ok(())
    }

    /// Returns the name of a key's kind. The keys of Vault's archives are paths. Of Holdfast's keys only the kind is
    /// useful to users.
    fn key_kind(&self, key: &[u8]) -> String {
        match &self.meta.holdfast {
            Some(own) if own.format >= WITH_TEXT_KEYS => own.kind_name(&key_text::parse(key).unwrap_or_default()),
            Some(own) => own.kind_name(key),
            None => String::from_utf8_lossy(key).into_owned(),
        }
    }

    /// Returns the kinds, sorted by size, the largest first.
    fn kinds_by_size(&self) -> Vec<(&String, u64, u64)> {
        let mut kinds: Vec<_> = self.kinds.iter().map(|(name, (count, size))| (name, *count, *size)).collect();
        kinds.sort_by(|a, b| b.2.cmp(&a.2).then(a.0.cmp(b.0)));
        kinds
    }

    /// `paths` has the paths of mounts by the names of their kinds.
    fn to_text(&self, details: bool, paths: &BTreeMap<String, String>) -> String {
        let meta = &self.meta;
        let head = [
            ("ID", meta.id.clone()),
            ("Size", meta.size.to_string()),
            ("Index", meta.index.to_string()),
            ("Term", meta.term.to_string()),
            ("Version", meta.version.to_string()),
        ];
        let head: Vec<Vec<String>> = head.into_iter().map(|(name, value)| vec![name.to_string(), value]).collect();
        let mut text = table::format_columns(&head);
        if details {
            let mut rows: Vec<Vec<String>> = self
                .kinds_by_size()
                .into_iter()
                .map(|(name, count, size)| vec![name.clone(), count.to_string(), format_size(size)])
                .collect();
            rows.push(vec![
                "Total Size".into(),
                self.kinds.values().map(|(count, _)| count).sum::<u64>().to_string(),
                format_size(self.total),
            ]);
            let mut titles = vec!["Key Name", "Count", "Size"];
            if self.kinds.keys().any(|name| paths.contains_key(name)) {
                titles.push("Mount");
                rows.iter_mut().for_each(|row| row.push(paths.get(&row[0]).cloned().unwrap_or_default()));
            }
            text += &format!("\n\n{}", table::format_table(&titles, &rows));
        }
        text
    }

    fn to_json(&self) -> Value {
        let kinds: Vec<Value> = self
            .kinds_by_size()
            .into_iter()
            .map(|(name, count, size)| json!({ "Name": name, "Count": count, "Size": size }))
            .collect();
        let count: u64 = self.kinds.values().map(|(count, _)| count).sum();
        let mut shown =
            json!({ "Meta": self.meta, "StatsKV": kinds, "TotalCountKV": count, "TotalSizeKV": self.total });
        if let Some(time) = self.time.filter(|_| self.meta.holdfast.is_some()) {
            shown["Time"] = time.rfc3339().into();
        }
        shown
    }
}

/// Formats a size like `26.1 KB`.
fn format_size(bytes: u64) -> String {
    let mut value = bytes as f64;
    for unit in ["B", "KB", "MB", "GB"] {
        if value < 1024.0 {
            return format!("{} {unit}", (value * 10.0).round() / 10.0);
        }
        value /= 1024.0;
    }
    format!("{} TB", (value * 10.0).round() / 10.0)
}
