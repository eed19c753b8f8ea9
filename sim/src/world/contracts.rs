//! Each contract runs against the real thing and against its simulation, so that the simulation cannot promise more.
//! The real bucket is `moto`.
#![allow(clippy::disallowed_methods, clippy::disallowed_types, reason = "the real side is outside the simulation")]

use std::io::{BufRead, BufReader, ErrorKind, Write};
use std::net::IpAddr;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use holdfast_base::runtime::disk::FileOptions;
use holdfast_base::runtime::{Disk, Network, Runtime, Trace};
use holdfast_node::object_store::{Options, S3Access, S3Options, Store};
use holdfast_outbound::aws::Keys;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::SimCluster;
use super::simulated::tests::world;
use crate::base::rng::SeededRng;
use crate::cluster::{Cluster, ClusterChange};
use crate::fault::disk::{DiskFaults, FaultDisk, MemDisk};
use crate::fault::gate::IoGate;
use crate::services::bucket;

fn run_really(work: impl Future<Output = ()>) {
    tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(work);
}

fn simulate<F: Future<Output = ()> + Send + 'static>(work: impl FnOnce(SimCluster) -> F) {
    let mut world = world(Duration::from_secs(600), Duration::from_millis(4));
    let load = work(world.cluster());
    world.run(load).unwrap();
}

fn error_kind<T>(result: std::io::Result<T>) -> Option<ErrorKind> {
    result.err().map(|error| error.kind())
}

async fn check_files(disk: &Disk, root: &Path) {
    let path = root.join("file");
    assert_eq!(error_kind(disk.open(&path, FileOptions::READ).await), Some(ErrorKind::NotFound));
    assert_eq!(error_kind(disk.open(&root.join("no/file"), FileOptions::NEW).await), Some(ErrorKind::NotFound));
    let file = disk.open(&path, FileOptions::NEW).await.unwrap();
    assert_eq!(error_kind(disk.open(&path, FileOptions::NEW).await), Some(ErrorKind::AlreadyExists));
    file.write_at(2, Bytes::from("cd")).await.unwrap();
    disk.open(&path, FileOptions::APPEND).await.unwrap().append(Bytes::from("e")).await.unwrap();
    assert_eq!(disk.read(&path).await.unwrap(), "\0\0cde");
    assert_eq!(error_kind(file.read_at(3, 3).await), Some(ErrorKind::UnexpectedEof));
    file.set_len(3).await.unwrap();
    file.preallocate(4).await.unwrap();
    assert_eq!(disk.read(&path).await.unwrap(), "\0\0c\0");
    assert!(disk.open(&path, FileOptions::READ).await.unwrap().write_at(0, Bytes::from("a")).await.is_err());

    // An open file keeps its bytes when another one takes its name.
    disk.replace(&path, Bytes::from("new")).await.unwrap();
    assert_eq!((file.read_at(2, 1).await.unwrap(), disk.read(&path).await.unwrap()), ("c".into(), "new".into()));
    let emptied = disk.open(&path, FileOptions { truncate: true, ..FileOptions::WRITE }).await.unwrap();
    assert_eq!(emptied.size().await.unwrap(), 0);
    disk.remove(&path).await.unwrap();
    assert_eq!(error_kind(disk.remove(&path).await), Some(ErrorKind::NotFound));

    let lock = disk.lock(&path).await.unwrap();
    assert_eq!(error_kind(disk.lock(&path).await), Some(ErrorKind::WouldBlock));
    drop(lock);
    disk.lock(&path).await.unwrap();
}

async fn check_directories(disk: &Disk, root: &Path) {
    let [folder, inner, file, missing] = ["a", "a/z", "a/b", "missing"].map(|name| root.join(name));
    disk.create_dir_all(&inner).await.unwrap();
    disk.create_dir_all(&inner).await.unwrap();
    disk.replace(&file, Bytes::from("abc")).await.unwrap();
    let entries = disk.list(&folder).await.unwrap();
    let names: Vec<_> = entries.iter().map(|entry| (entry.name.as_str(), entry.is_dir)).collect();
    assert_eq!((names, entries[0].len), (vec![("b", false), ("z", true)], 3));
    for kind in [
        error_kind(disk.list(&missing).await),
        error_kind(disk.sync_dir(&missing).await),
        error_kind(disk.free_space(&missing).await),
        error_kind(disk.rename(&missing, &file).await),
        error_kind(disk.rename(&file, &missing.join("b")).await),
    ] {
        assert_eq!(kind, Some(ErrorKind::NotFound));
    }
    let refusals = [
        disk.remove(&folder).await,
        disk.remove_all(&file).await,
        disk.create_dir_all(&file).await,
        disk.list(&file).await.map(drop),
        disk.rename(&inner, &file).await,
        disk.rename(&file, &inner).await,
        disk.rename(&folder, &inner.join("a")).await,
    ];
    assert_eq!(refusals.map(|result| result.is_err()), [true; 7]);
    let moved = root.join("moved");
    disk.rename(&folder, &moved).await.unwrap();
    assert_eq!(disk.read(&moved.join("b")).await.unwrap(), "abc");
    disk.remove_all(&moved).await.unwrap();
    disk.remove_all(&moved).await.unwrap();
    assert_eq!(disk.read_if_exists(&moved.join("b")).await.unwrap(), None);
}

async fn check_disk(disk: Disk, root: &Path) {
    disk.create_dir_all(root).await.unwrap();
    check_files(&disk, root).await;
    check_directories(&disk, root).await;
}

#[test]
fn the_real_disk_keeps_the_contract() {
    let folder = tempfile::tempdir().unwrap();
    run_really(async { check_disk(Runtime::real().disk, folder.path()).await });
}

#[test]
fn the_simulated_disk_keeps_the_contract() {
    let (inner, draw) = (MemDisk::new().disk(), SeededRng::new(1, "disk"));
    let disk = FaultDisk::new(inner, DiskFaults::default(), draw, IoGate::default(), Trace::default()).disk();
    run_really(check_disk(disk, Path::new("/data")));
}

/// Nothing listens at the address `closed`.
async fn check_network(net: Network, closed: String) {
    assert_eq!(error_kind(net.connect(&closed).await), Some(ErrorKind::ConnectionRefused));
    let listener = net.listen("127.0.0.1:0").await.unwrap();
    let address = format!("127.0.0.1:{}", listener.local_addr().unwrap().port());
    assert_eq!(error_kind(net.listen(&address).await), Some(ErrorKind::AddrInUse));
    let (client, server) = tokio::join!(net.connect(&address), listener.accept());
    let (mut client, (mut server, _)) = (client.unwrap(), server.unwrap());

    // A connection outlives its listener, keeps the order of its bytes, and closes one direction at a time.
    drop(listener);
    client.write_all(b"one ").await.unwrap();
    client.write_all(b"two").await.unwrap();
    client.shutdown().await.unwrap();
    let mut text = String::new();
    server.read_to_string(&mut text).await.unwrap();
    assert_eq!(text, "one two");
    assert_eq!(error_kind(client.write_all(b"three").await), Some(ErrorKind::BrokenPipe));
    server.write_all(b"!").await.unwrap();
    drop(server);
    client.read_to_string(&mut text).await.unwrap();
    assert_eq!(text, "one two!");
}

#[test]
fn the_real_network_keeps_the_contract() {
    run_really(async {
        let unused = tokio::net::TcpSocket::new_v4().unwrap();
        unused.bind(([127, 0, 0, 1], 0).into()).unwrap();
        check_network(Runtime::real().net, unused.local_addr().unwrap().to_string()).await;
    });
}

#[test]
fn the_simulated_network_keeps_the_contract() {
    simulate(|cluster| async move { check_network(cluster.new_runtime().net, "127.0.0.1:1".into()).await });
}

/// A store may damage a download and refuse a deletion, so both get several attempts.
async fn check_bucket(runtime: Runtime, endpoint: String) {
    let keys = Keys { id: "id".into(), secret: "secret".into(), session_token: None };
    let access = S3Access::Aws { region: "us-east-1".into(), keys: Some(keys) };
    let options =
        S3Options { bucket: bucket::NAME.into(), endpoint: Some(endpoint), path_style: true, access, encryption: None };
    let store = Store::new(&runtime, Options::S3(options), &Arc::default()).await.unwrap();
    assert!(store.get("a/00", 0..1).await.unwrap_err().is_missing());
    let mut objects: Vec<(String, u64)> = (0..25).map(|number| (format!("a/{number:02}"), 3)).collect();
    for name in objects.iter().rev().map(|(name, _)| name.as_str()).chain(["b"]) {
        store.put_bytes(name, Bytes::from("old")).await.unwrap();
    }
    store.put_bytes("b", Bytes::from("newer")).await.unwrap();
    let mut parts = Vec::new();
    for _ in 0..3 {
        parts.push(store.get("b", 1..4).await.unwrap());
    }
    assert!(parts.contains(&Bytes::from("ewe")), "{parts:?}");
    for range in [3..9, 5..9] {
        assert!(store.get("b", range).await.unwrap_err().is_missing());
    }
    let (deleted, _) = objects.remove(7);
    for name in [deleted.as_str(), "never"] {
        while let Err(error) = store.delete(name).await {
            assert!(error.is_held(), "{error}");
        }
    }
    assert_eq!(store.list("a/").await.unwrap(), objects);
    assert_eq!(store.list("c").await.unwrap(), []);
}

/// Ends the process when it is dropped.
struct Moto(Child);

impl Drop for Moto {
    fn drop(&mut self) {
        let _ = (self.0.kill(), self.0.wait());
    }
}

#[test]
fn a_real_bucket_keeps_the_contract() {
    let usual = || std::env::home_dir().unwrap_or_default().join(".cache/holdfast/venv");
    let venv = std::env::var_os("HOLDFAST_VENV").map_or_else(usual, Into::into);
    let mut command = Command::new(venv.join("bin/moto_server"));
    command.args(["-H", "127.0.0.1", "-p", "0"]).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::piped());
    command.env_clear().env("PATH", std::env::var_os("PATH").unwrap()).env("AWS_EC2_METADATA_DISABLED", "true");
    let Ok(mut moto) = command.spawn().map(Moto) else {
        assert!(std::env::var_os("HOLDFAST_NEEDS_ALL").is_none(), "the test needs moto_server");
        let _ = writeln!(std::io::stderr(), "SKIPPED: the test needs moto_server: run `ci/setup --tests`");
        return;
    };
    let mut lines = BufReader::new(moto.0.stderr.take().unwrap()).lines().map(Result::unwrap);
    let address = lines.find_map(|line| Some(line.split_once("Running on http://")?.1.trim().to_string())).unwrap();
    let mut connection = std::net::TcpStream::connect(&address).unwrap();
    write!(connection, "PUT /{} HTTP/1.0\r\nHost: {address}\r\nContent-Length: 0\r\n\r\n", bucket::NAME).unwrap();
    let answer = std::io::read_to_string(connection).unwrap();
    assert!(answer.contains(" 200 "), "{answer}");
    run_really(async { check_bucket(Runtime::real(), format!("http://{address}")).await });
}

#[test]
fn the_simulated_bucket_keeps_the_contract() {
    simulate(|cluster| async move {
        cluster.apply_change(ClusterChange::AddBucket).await.unwrap();
        check_bucket(cluster.new_runtime(), format!("http://{}", IpAddr::from(bucket::ADDRESS))).await;
    });
}
