//! The argument of `server -restore`: a snapshot, or a time in a folder of backups. The folder is a directory or the URL of
//! a bucket. It is that of a schedule, of one cluster's archive, or of one timeline.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use futures_util::stream::BoxStream;
use futures_util::{StreamExt, TryStreamExt};

use super::folder::BackupFolder;
use super::inventory::{FileName, Inventory, ReplayPlan, RestoreTarget, is_timeline, refusal};
use super::newest::{Head, find_tips};
use super::replay::Replay;
use crate::receive::{ReceivedSnapshot, read_head, receive_archive};
use crate::retention::{object_store_error, parse_name_time};
use crate::scratch::LoadProgress;
use holdfast_backend::logical::{Error, Result};
use holdfast_base::runtime::disk::{Disk, File, FileOptions};
use holdfast_base::runtime::{Runtime, UnixTime};
use holdfast_base::secret::Secret;
use holdfast_core::Core;
use holdfast_node::history::BackupOrigin;
use holdfast_node::object_store::{AzureAccess, AzureOptions, Options, S3Access, S3Options, Store};

/// Number of snapshots that are opened to find the histories that write to a folder.
const HEADS_MAX: usize = 50;

/// Bytes at the start of a snapshot that contain its origin.
const HEAD_BYTES: u64 = 256 << 10;

/// Maximum number of files that a refusal names.
const NAMED_FILES_MAX: usize = 10;

const SCHEMES: [&str; 3] = ["s3", "gs", "azure"];

pub type Environment = Arc<BTreeMap<String, String>>;

/// The backups that an argument may mean, one for each cluster or clone.
pub struct BackupChoices {
    /// The argument without its time.
    base: String,
    backups: Vec<Result<Backup>>,
    /// See [`FolderContents::describe_files`].
    files: String,
}

pub struct Backup {
    /// Its argument, relative to the folder.
    path: String,
    content: Content,
}

enum Content {
    File(Disk, PathBuf),
    /// A snapshot in a folder, with the time in its name and its size.
    Snapshot(BackupFolder, Option<UnixTime>, u64),
    Archive(BackupFolder, ReplayPlan),
}

/// The backups in a folder.
#[derive(Default)]
struct FolderContents {
    /// By their paths in the folder.
    archives: BTreeMap<String, Inventory>,
    snapshots: Vec<(UnixTime, String, u64)>,
    /// The last names of the files outside the archives.
    files: BTreeSet<String>,
}

/// Returns whether an argument names a bucket.
pub(crate) fn is_url(argument: &Path) -> bool {
    argument.to_string_lossy().split_once("://").is_some_and(|(scheme, _)| SCHEMES.contains(&&*scheme.to_lowercase()))
}

/// Returns the folders of schedules that may contain the backup of an argument.
pub(crate) fn surrounding_folders(argument: &Path) -> BTreeSet<String> {
    let text = argument.to_string_lossy();
    // The name of a snapshot may contain `@` too.
    let with_time = text.rsplit_once('@').filter(|(_, time)| RestoreTarget::parse(time).is_ok());
    let own = with_time.or(text.rsplit_once('/')).map_or(".", |(folder, _)| folder);
    let above_archive = text.rsplit_once("/archive/").map(|(folder, _)| folder);
    above_archive.into_iter().chain([own]).map(String::from).collect()
}

impl BackupChoices {
    /// # Errors
    /// If the folder cannot be listed, or the time is missing or malformed.
    pub async fn find(runtime: &Runtime, environment: &Environment, argument: &Path) -> Result<BackupChoices> {
        let (disk, text) = (&runtime.disk, argument.to_string_lossy());
        let one = |path: &str, content| BackupChoices {
            base: String::new(),
            files: String::new(),
            backups: vec![Ok(Backup { path: path.into(), content })],
        };
        let (base, time) = text.rsplit_once('@').map_or((&*text, None), |(base, time)| (base, Some(time)));
        let (folder, base, time) = if is_url(argument) {
            match find_snapshot(open_bucket(runtime, environment, &text).await?).await {
                Ok(Some((name, snapshot))) => return Ok(one(&name, snapshot)),
                // The right to list may cover only the names inside the folder.
                Err(error) if time.is_none() || matches!(error, Error::Unavailable(_)) => return Err(error),
                _ => {}
            }
            (open_bucket(runtime, environment, base).await?, base, time)
        } else if disk.list(argument).await.is_ok() {
            (BackupFolder::Directory(disk.clone(), argument.into()), &*text, None)
        } else if text.contains("://") && disk.open(argument, FileOptions::READ).await.is_err() {
            return Err(Error::invalid(
                "a URL must begin with s3://, gs://, azure:// or file://. Download any other backup, and give its path",
            ));
        // The name of a snapshot may contain `@` too.
        } else if time.is_some() && disk.open(argument, FileOptions::READ).await.is_err() {
            disk.list(Path::new(base)).await.map_err(|error| match error.kind() {
                std::io::ErrorKind::NotFound => Error::invalid(format!("{base}: {error}")),
                _ => Error::Unavailable(format!("{base}: {error}")),
            })?;
            (BackupFolder::Directory(disk.clone(), base.into()), base, time)
        } else {
            return Ok(one("", Content::File(disk.clone(), argument.into())));
        };
        let contents = FolderContents::list(&folder).await?;
        let files = contents.describe_files();
        let Some(time) = time else {
            if contents.archives.is_empty() && contents.snapshots.is_empty() {
                return Err(Error::invalid(format!(
                    "{base} is neither a snapshot nor the folder of a schedule{files}"
                )));
            }
            let periods = contents.archives.values().flat_map(Inventory::periods).collect::<Vec<_>>();
            return Err(refusal("add @TIME or @latest to the directory", &periods, UnixTime(i64::MAX)));
        };
        let backups = contents.choose_for_each_cluster(&folder, RestoreTarget::parse(time)?).await?;
        Ok(BackupChoices { base: base.trim_end_matches('/').into(), backups, files })
    }

    /// Returns whether the argument names a directory with backups, which the other nodes may not see.
    pub(crate) fn has_local_choice(&self) -> bool {
        !self.base.is_empty() && !is_url(Path::new(&self.base)) && !self.backups.is_empty()
    }

    /// Returns the origins of all backups that can be read.
    pub(crate) async fn origins(&self) -> Vec<BackupOrigin> {
        let mut origins = Vec::new();
        for backup in self.backups.iter().flatten() {
            origins.extend(backup.origin().await);
        }
        origins
    }

    /// # Errors
    /// Unless exactly one cluster has a backup of the time. The error lists the arguments to choose from.
    pub fn into_only(self, now: UnixTime) -> Result<Backup> {
        let count = self.backups.len();
        let (mut found, mut errors) = (Vec::new(), Vec::new());
        self.backups
            .into_iter()
            .for_each(|backup| backup.map_or_else(|error| errors.push(error), |backup| found.push(backup)));
        if count == 1 {
            return found.pop().ok_or_else(|| errors.remove(0));
        }
        found.sort_by_key(|backup| std::cmp::Reverse(backup.time()));
        let choices = found.iter().map(|backup| {
            let time = backup.time().unwrap_or_default();
            let suffix = if matches!(backup.content, Content::Archive(..)) {
                format!("@{}", time.rfc3339())
            } else {
                String::new()
            };
            format!("-restore={}/{}{suffix} has the data of {}", self.base, backup.path, time.format_with_age(now))
        });
        let lines: Vec<String> = choices.chain(errors.iter().map(Error::to_string)).collect();
        Err(Error::invalid(match count {
            0 => format!("this folder has no scheduled snapshot of that time, and no segments{}", self.files),
            _ => format!(
                "{count} clusters have written to this folder, and the newest may be a clone or have a wrong clock. \
                 Choose one:\n{}",
                lines.join("\n")
            ),
        }))
    }
}

impl FolderContents {
    async fn list(folder: &BackupFolder) -> Result<FolderContents> {
        let enters = |path: &str| match path.strip_prefix("archive") {
            Some(rest) => rest.is_empty() || rest.starts_with('/') && rest.matches('/').count() <= 2,
            None => is_timeline(path),
        };
        let mut contents = FolderContents::default();
        let mut add = |path: &str, size: u64, is_cold: bool| {
            let of_cluster = path.strip_prefix("archive/").and_then(|rest| rest.split_once('/'));
            let (archive, rest) =
                of_cluster.map_or((String::new(), path), |(id, rest)| (format!("archive/{id}"), rest));
            if FileName::parse(rest).is_some() {
                contents.archives.entry(archive).or_default().insert_path(rest, size, is_cold);
            } else if !path.is_empty() && !enters(path) {
                let time = parse_name_time(path).filter(|_| !path.contains('/'));
                contents.snapshots.extend(time.map(|time| (time, path.to_string(), size)));
                contents.files.insert(path.into());
                if contents.files.len() > NAMED_FILES_MAX {
                    contents.files.pop_first();
                }
            }
        };
        folder.visit_files(enters, &mut add).await?;
        contents.archives.retain(|_, inventory| inventory.last_segment().is_some());
        contents.snapshots.sort();
        Ok(contents)
    }

    /// Returns the end of a refusal. Scripts choose their own names, which have no time that the server could read.
    fn describe_files(&self) -> String {
        match self.files.is_empty() {
            true => ": no file was found there".into(),
            false => format!(
                ". To restore one of its files, give its whole name. The last names are {:?}",
                Vec::from_iter(&self.files)
            ),
        }
    }

    /// Returns for each history its archive, or its last snapshot before the time if that has later data.
    async fn choose_for_each_cluster(
        self,
        folder: &BackupFolder,
        target: RestoreTarget,
    ) -> Result<Vec<Result<Backup>>> {
        let is_early = |time: UnixTime| !matches!(target, RestoreTarget::Time(wanted) if time > wanted);
        let early: Vec<_> = self.snapshots.into_iter().rev().filter(|(time, ..)| is_early(*time)).collect();
        let heads = read_heads(folder, &early).await?;
        // If the last snapshot cannot be read, its restore fails and names the one before it.
        if let Some((time, path, size)) = early.first().cloned()
            && self.archives.is_empty()
            && heads.iter().all(|head| head.path != path)
        {
            return Ok(vec![Ok(Backup { path, content: Content::Snapshot(folder.clone(), Some(time), size) })]);
        }
        let (mut tips, mut backups) = (find_tips(heads), Vec::new());
        for (path, inventory) in &self.archives {
            let is_of_cluster = |head: &Head| *path == format!("archive/{}", head.cluster_id);
            let plan = match inventory.plan(target, None) {
                Ok(plan) => plan,
                Err(error) => {
                    // An archive that lacks the time stays an error: a snapshot would silently lose more.
                    tips.retain(|head| !is_of_cluster(head));
                    backups.push(Err(if path.is_empty() { error } else { Error::invalid(format!("{path}: {error}")) }));
                    continue;
                }
            };
            if let [only] = tips.iter().filter(|head| is_of_cluster(head)).collect::<Vec<_>>()[..] {
                match only.is_after_archive(&plan, target) {
                    Some(true) => continue,
                    Some(false) => tips.retain(|head| !is_of_cluster(head)),
                    None => {}
                }
            }
            backups.push(Ok(Backup { content: Content::Archive(folder.child(path), plan), path: path.clone() }));
        }
        let snapshots = tips.into_iter().map(|Head { time, path, size, .. }| {
            Ok(Backup { path, content: Content::Snapshot(folder.clone(), Some(time), size) })
        });
        Ok(backups.into_iter().chain(snapshots).collect())
    }
}

/// Opens snapshots in this order. Of those that an opened one names as ancestors, it opens only the last before others: a
/// copy of the folder may have files that retention has deleted and forgotten.
async fn read_heads(folder: &BackupFolder, snapshots: &[(UnixTime, String, u64)]) -> Result<Vec<Head>> {
    let (mut heads, mut opened) = (Vec::<Head>::new(), 0);
    for (at, (time, path, size)) in snapshots.iter().enumerate() {
        let is_named = |time: UnixTime| heads.iter().any(|head| head.names(time));
        if opened == HEADS_MAX || is_named(*time) && snapshots.get(at + 1).is_none_or(|next| is_named(next.0)) {
            continue;
        }
        opened += 1;
        let read = match folder.get(path, Some(HEAD_BYTES.min(*size))).await {
            Ok(parts) => read_head(parts).await,
            Err(error) => Err(error),
        };
        match read {
            Ok((meta, _)) => heads.push(Head::new(*time, path.clone(), *size, meta)),
            Err(outage @ Error::Unavailable(_)) => return Err(outage),
            Err(error) => tracing::warn!(%error, "-restore: {path} cannot be read"),
        }
    }
    Ok(heads)
}

impl Backup {
    /// Returns a text that differs between two backups in folders. Returns `None` for a local file.
    pub fn identifier_in_folder(&self) -> Option<String> {
        match &self.content {
            Content::File(..) => None,
            Content::Snapshot(..) => Some(self.path.clone()),
            Content::Archive(_, plan) => {
                Some(format!("{}@{}", FileName::Snapshot(plan.snapshot.0).path(""), plan.time.0))
            }
        }
    }

    /// Returns a text that differs between two backups with different states, wherever they are.
    pub(crate) fn identifier(&self, origin: &BackupOrigin) -> String {
        match &self.content {
            Content::Archive(_, plan) => format!("{}@{}", origin.cluster_id, plan.time.0),
            Content::File(..) | Content::Snapshot(..) => format!("{}-{}", origin.cluster_id, origin.index),
        }
    }

    fn time(&self) -> Option<UnixTime> {
        match &self.content {
            Content::File(..) => None,
            Content::Snapshot(_, time, _) => *time,
            Content::Archive(_, plan) => Some(plan.time),
        }
    }

    /// Returns the term and the index of the backup's last log entry. `origin` is its own.
    pub(crate) fn last_position(&self, origin: &BackupOrigin) -> (u64, u64) {
        match &self.content {
            Content::Archive(_, plan) if let Some((name, _)) = plan.segments.last() => (name.term, name.last),
            _ => (origin.term, origin.index),
        }
    }

    /// Reads the origin of the snapshot with which the backup begins.
    pub(crate) async fn origin(&self) -> Result<BackupOrigin> {
        match read_head(self.open_snapshot(HEAD_BYTES).await?).await {
            Err(damage @ Error::Invalid(_)) => Err(self.describe_damage(&damage).await),
            head => Ok(head?.1),
        }
    }

    async fn open_snapshot(&self, bytes_max: u64) -> Result<BoxStream<'static, Result<bytes::Bytes>>> {
        match &self.content {
            Content::File(disk, path) => Ok(open_file(disk, path).await?.into_stream().map_err(Error::from).boxed()),
            Content::Snapshot(folder, _, size) => folder.get(&self.path, Some(bytes_max.min(*size))).await,
            Content::Archive(folder, ReplayPlan { timeline, snapshot: (name, size), .. }) => {
                folder.get(&FileName::Snapshot(*name).path(timeline), Some(bytes_max.min(*size))).await
            }
        }
    }

    /// Writes the state to a file that can be restored.
    pub(crate) async fn receive(&self, core: &Core) -> Result<ReceivedSnapshot> {
        let size = match &self.content {
            Content::Archive(folder, plan) => return Backup::replay(core, folder.clone(), plan.clone()).await,
            Content::Snapshot(.., size) => *size,
            Content::File(disk, path) => open_file(disk, path).await?.size().await?,
        };
        tracing::info!("-restore: reading a snapshot of {size} bytes");
        let (parts, progress) = (self.open_snapshot(u64::MAX).await?, LoadProgress::default());
        progress.begin("snapshot", size);
        match receive_archive(core, parts.inspect_ok(move |part| progress.advance(part.len() as u64)).boxed()).await {
            Err(damage @ Error::Invalid(_)) => Err(self.describe_damage(&damage).await),
            received => received,
        }
    }

    /// Adds the name of the file, and in a schedule's folder that of the snapshot before it.
    async fn describe_damage(&self, damage: &Error) -> Error {
        let (folder, time) = match &self.content {
            Content::File(_, path) => return Error::invalid(format!("{}: {damage}", path.display())),
            Content::Snapshot(folder, time, _) => (folder, *time),
            Content::Archive(folder, _) => (folder, None),
        };
        let mut text = format!("{}: {damage}", folder.url(&self.path));
        if let Some(time) = time
            && let Ok(contents) = FolderContents::list(folder).await
            && let Some((_, path, _)) = contents.snapshots.iter().rfind(|(other, ..)| *other < time)
        {
            text += &format!(". To start from the snapshot before it, use -restore={}", folder.url(path));
        }
        Error::invalid(text)
    }

    async fn replay(core: &Core, folder: BackupFolder, plan: ReplayPlan) -> Result<ReceivedSnapshot> {
        tracing::info!("-restore: reading a snapshot and {} segments of the log archive", plan.segments.len());
        let scratch = Replay::without_keys(core, folder, plan).run(LoadProgress::default()).await?;
        tracing::warn!(
            "-restore: restoring the state of {}. Tokens, secret ids and certificates that were revoked later will be \
             valid again",
            scratch.time.unwrap_or_default().rfc3339()
        );
        scratch.write_file(core).await
    }
}

async fn open_file(disk: &Disk, path: &Path) -> Result<File> {
    disk.open(path, FileOptions::READ).await.map_err(|error| Error::invalid(format!("{}: {error}", path.display())))
}

/// Returns the object that has the name of this folder. Some stores mark a folder by an empty object.
async fn find_snapshot(folder: BackupFolder) -> Result<Option<(String, Content)>> {
    let BackupFolder::Bucket(store, prefix) = folder else { return Ok(None) };
    let Some(name) = prefix.strip_suffix('/') else { return Ok(None) };
    // A name sorts before all longer ones, so the first page that is not empty has it.
    let (mut objects, next) = store.list_page(name, None).await.map_err(object_store_error)?;
    if objects.is_empty() && next.is_some() {
        objects.extend(store.find_object(name).await.map_err(object_store_error)?);
    }
    let found = objects.into_iter().find(|object| object.name == name && object.size > 0);
    Ok(found.map(|found| (found.name, Content::Snapshot(BackupFolder::Bucket(store, String::new()), None, found.size))))
}

/// Opens a bucket with the credentials of the machine, and the variables of its vendor's tools.
async fn open_bucket(runtime: &Runtime, environment: &Environment, url: &str) -> Result<BackupFolder> {
    let variable =
        |names: &[&str]| names.iter().find_map(|name| environment.get(*name).filter(|text| !text.is_empty()).cloned());
    let (scheme, rest) = url.split_once("://").unwrap_or_default();
    let mut names = rest.split('/').filter(|name| !name.is_empty());
    let mut next =
        || names.next().map(str::to_string).ok_or_else(|| Error::invalid("the URL names no bucket or container"));
    let bucket = next()?;
    let options = match scheme.to_lowercase().as_str() {
        "s3" => {
            let region = variable(&["AWS_REGION", "AWS_DEFAULT_REGION"]);
            let region = region.ok_or_else(|| Error::invalid("set AWS_REGION to the region of the bucket"))?;
            let (endpoint, access) =
                (variable(&["AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL"]), S3Access::Aws { region, keys: None });
            Options::S3(S3Options { bucket, endpoint, path_style: false, access, encryption: None })
        }
        "gs" => {
            let endpoint = variable(&["STORAGE_EMULATOR_HOST"]);
            Options::S3(S3Options {
                bucket,
                endpoint,
                path_style: true,
                access: S3Access::Google(None),
                encryption: None,
            })
        }
        _ => {
            let key = variable(&["AZURE_STORAGE_KEY"]).map(|key| AzureAccess::Shared(Secret::from(key.as_str())));
            let access = key.unwrap_or(AzureAccess::Tokens { client_id: None, takes_secret: true });
            let endpoint = variable(&["AZURE_STORAGE_SERVICE_ENDPOINT"]);
            Options::Azure(AzureOptions { container: next()?, account: bucket, endpoint, environment: None, access })
        }
    };
    // A rehearsal may connect too, because `-restore` only lists and reads.
    let store = Store::new(&runtime.with_open_network(), options, environment).await.map_err(object_store_error)?;
    Ok(BackupFolder::Bucket(Arc::new(store), names.map(|name| format!("{name}/")).collect()))
}
