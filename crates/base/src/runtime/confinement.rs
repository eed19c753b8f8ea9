//! The runtime of a rehearsal: it opens no connection, and writes only in one directory. All code reaches the outside
//! through its [`Runtime`], so a feature needs no check of its own to be harmless in a rehearsal.

use std::io;
use std::net::SocketAddr;
use std::path::{Component, Path, PathBuf};
use std::sync::Arc;

use futures_util::future::BoxFuture;

use super::disk::{DirEntry, DiskSource, FileLock, FileOptions, FileSource, LogFileOptions};
use super::net::{DatagramSocket, Interface, NetworkSource, SocketFile};
use super::{Disk, Listener, Network, Programs, Runtime, Stream};

type IoFuture<T> = BoxFuture<'static, io::Result<T>>;

impl Runtime {
    /// Returns the runtime for a rehearsal in this directory. It can still listen, and read all files.
    #[must_use]
    pub fn for_rehearsal(&self, directory: &Path) -> Runtime {
        let net =
            Network(Arc::new(ConfinedNetwork(self.net.clone())), Some(Arc::clone(&self.net.0)), self.net.2.clone());
        let disk = Disk::new(ConfinedDisk { disk: self.disk.clone(), directory: directory.to_path_buf() });
        Runtime { net, disk, programs: Programs::default(), ..self.clone() }
    }

    pub fn is_rehearsal(&self) -> bool {
        self.net.1.is_some()
    }

    /// Returns a runtime that can connect also in a rehearsal. Use it only for calls that change nothing, and without
    /// which nobody could unseal or log in.
    #[must_use]
    pub fn with_open_network(&self) -> Runtime {
        let source = self.net.1.as_ref().unwrap_or(&self.net.0);
        Runtime { net: Network(Arc::clone(source), None, self.net.2.clone()), ..self.clone() }
    }
}

struct ConfinedNetwork(Network);

fn refuse_connection<T>(target: impl std::fmt::Display) -> IoFuture<T> {
    let text = format!("a rehearsal does not connect to {target}");
    Box::pin(async move { Err(io::Error::new(io::ErrorKind::PermissionDenied, text)) })
}

impl NetworkSource for ConfinedNetwork {
    fn connect(&self, address: String) -> IoFuture<Stream> {
        refuse_connection(address)
    }

    fn lookup(&self, address: String) -> IoFuture<Vec<SocketAddr>> {
        refuse_connection(address)
    }

    fn connect_unix(&self, path: &Path) -> IoFuture<Stream> {
        refuse_connection(path.display().to_string())
    }

    fn datagrams(&self, address: String) -> IoFuture<DatagramSocket> {
        refuse_connection(address)
    }

    fn datagrams_unix(&self, path: &Path) -> IoFuture<DatagramSocket> {
        refuse_connection(path.display().to_string())
    }

    fn listen(&self, address: String) -> IoFuture<Listener> {
        self.0.0.listen(address)
    }

    fn listen_unix(&self, file: &SocketFile) -> io::Result<Listener> {
        self.0.listen_unix(file)
    }

    fn interfaces(&self) -> io::Result<Vec<Interface>> {
        self.0.interfaces()
    }
}

#[derive(Clone)]
struct ConfinedDisk {
    disk: Disk,
    directory: PathBuf,
}

impl ConfinedDisk {
    /// Runs `change` if `path` is in the directory, after links are resolved.
    fn write<T: 'static>(
        &self,
        path: PathBuf,
        change: impl FnOnce(&dyn DiskSource, PathBuf) -> IoFuture<T> + Send + 'static,
    ) -> IoFuture<T> {
        let ConfinedDisk { disk, directory } = self.clone();
        Box::pin(async move {
            let (real, directory) = (disk.0.real_path(path.clone()).await?, disk.0.real_path(directory).await?);
            if !real.starts_with(&directory) || real.components().any(|part| part == Component::ParentDir) {
                let text = format!("a rehearsal writes only in {}", directory.display());
                return Err(io::Error::new(io::ErrorKind::PermissionDenied, text));
            }
            change(&*disk.0, path).await
        })
    }
}

impl DiskSource for ConfinedDisk {
    fn open(&self, path: PathBuf, open: FileOptions) -> IoFuture<Box<dyn FileSource>> {
        match open == FileOptions::READ {
            true => self.disk.0.open(path, open),
            false => self.write(path, move |disk, path| disk.open(path, open)),
        }
    }

    fn open_log(&self, path: PathBuf, open: LogFileOptions) -> IoFuture<Box<dyn FileSource>> {
        self.write(path, move |disk, path| disk.open_log(path, open))
    }

    fn rename(&self, from: PathBuf, to: PathBuf) -> IoFuture<()> {
        let confined = self.clone();
        self.write(from, move |_, from| confined.write(to, move |disk, to| disk.rename(from, to)))
    }

    fn remove(&self, path: PathBuf) -> IoFuture<()> {
        self.write(path, |disk, path| disk.remove(path))
    }

    fn remove_all(&self, path: PathBuf) -> IoFuture<()> {
        self.write(path, |disk, path| disk.remove_all(path))
    }

    fn create_dir_all(&self, path: PathBuf) -> IoFuture<()> {
        self.write(path, |disk, path| disk.create_dir_all(path))
    }

    fn lock(&self, path: PathBuf) -> IoFuture<FileLock> {
        self.write(path, |disk, path| disk.lock(path))
    }

    fn list(&self, path: PathBuf) -> IoFuture<Vec<DirEntry>> {
        self.disk.0.list(path)
    }

    fn sync_dir(&self, path: PathBuf) -> IoFuture<()> {
        self.disk.0.sync_dir(path)
    }

    fn real_path(&self, path: PathBuf) -> IoFuture<PathBuf> {
        self.disk.0.real_path(path)
    }

    fn free_space(&self, path: PathBuf) -> IoFuture<u64> {
        self.disk.0.free_space(path)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn assert_refused<T>(result: io::Result<T>) {
        assert!(result.is_err_and(|error| error.to_string().starts_with("a rehearsal")));
    }

    #[tokio::test]
    async fn a_rehearsal_listens_but_does_not_connect() {
        let folder = tempfile::tempdir().unwrap();
        let runtime = Runtime::real().for_rehearsal(folder.path());
        let listener = runtime.net.listen("127.0.0.1:0").await.unwrap();
        let (address, socket) = (listener.local_addr().unwrap().to_string(), folder.path().join("socket"));
        assert_refused(runtime.net.connect(&address).await);
        assert_refused(runtime.net.connect_datagram(&address).await);
        assert_refused(runtime.net.connect_unix(&socket).await);
        assert_refused(runtime.net.connect_unix_datagram(&socket).await);
        assert!(runtime.with_open_network().net.connect(&address).await.is_ok());
    }

    #[tokio::test]
    async fn a_rehearsal_writes_only_in_its_directory() {
        let (folder, real) = (tempfile::tempdir().unwrap(), Runtime::real());
        let at = |name: &str| folder.path().join(name);
        let disk = real.for_rehearsal(&at("data")).disk;
        real.disk.replace(&at("backup"), "kept".into()).await.unwrap();
        disk.create_dir_all(&at("data")).await.unwrap();
        disk.replace(&at("data/own"), "own".into()).await.unwrap();
        for outside in ["backup", "data/../backup", "data/missing/../../backup", "data-2"].map(at) {
            assert_refused(disk.open(&outside, FileOptions::WRITE).await);
            assert_refused(disk.for_audit_logs().open_log(&outside, LogFileOptions::default()).await);
            assert_refused(disk.remove(&outside).await);
            assert_refused(disk.create_dir_all(&outside).await);
            assert_refused(disk.rename(&at("data/own"), &outside).await);
            assert_refused(disk.rename(&outside, &at("data/own")).await);
        }
        assert_eq!(disk.read(&at("backup")).await.unwrap(), "kept");
    }
}
