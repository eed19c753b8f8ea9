use super::*;
use crate::version::{KNOWN, OLDEST};

fn directory() -> (tempfile::TempDir, PathBuf) {
    let temporary = tempfile::tempdir().unwrap();
    let path = temporary.path().join("data");
    (temporary, path)
}

fn cluster(identity: &Identity) -> Cluster {
    let key = SigningKey::from_bytes(&[1; 32]);
    let grant = Grant::sign(&key, "c", identity.incarnation(), identity.public_key(), "n");
    Cluster { id: "c".into(), keys: vec![key.verifying_key().to_bytes()], grant }
}

#[tokio::test]
async fn the_counter_of_an_outdated_directory_stops_until_a_reset() {
    let (_guard, path) = directory();
    let runtime = Runtime::real();
    Identity::open(&runtime, &path, None, "n", KNOWN).await.unwrap().mark_outdated().await.unwrap();
    let second = Identity::open(&runtime, &path, None, "n", KNOWN).await.unwrap();
    assert_eq!(second.start_count(), 1);
    second.reset().await.unwrap();
    assert_eq!(Identity::open(&runtime, &path, None, "n", KNOWN).await.unwrap().start_count(), 2);
}

#[tokio::test]
async fn every_start_raises_the_counter_and_keeps_the_incarnation() {
    let (_guard, path) = directory();
    let runtime = Runtime::real();
    let first = Identity::open(&runtime, &path, None, "n", KNOWN).await.unwrap();
    assert_eq!(first.start_count(), 1);
    first.join_cluster(cluster(&first)).await.unwrap();
    let second = Identity::open(&runtime, &path, None, "renamed", KNOWN).await.unwrap();
    assert_eq!(second.start_count(), 2);
    assert_eq!((second.incarnation(), second.public_key()), (first.incarnation(), first.public_key()));
    assert_eq!(second.cluster(), first.cluster());
    assert_eq!(second.label(), "renamed");
    assert_ne!(second.nonce(), first.nonce());
    assert!(second.sign(b"m").verify(&first.public_key(), b"m"));
}

/// Otherwise two processes would report the same counter, and the members would take the second one for a copy.
#[tokio::test]
async fn a_start_fails_if_its_counter_cannot_be_stored() {
    let (_guard, path) = directory();
    let runtime = Runtime::real();
    Identity::open(&runtime, &path, None, "n", KNOWN).await.unwrap();
    // A directory with the name of the temporary file makes the write fail.
    let obstacle = path.join(format!("{IDENTITY_FILE}.new"));
    runtime.disk.create_dir_all(&obstacle).await.unwrap();
    let error = Identity::open(&runtime, &path, None, "n", KNOWN).await.unwrap_err();
    assert!(matches!(error, IdentityError::Io { .. }), "{error}");
    runtime.disk.remove_all(&obstacle).await.unwrap();
    assert_eq!(Identity::open(&runtime, &path, None, "n", KNOWN).await.unwrap().start_count(), 2);
}

#[tokio::test]
async fn an_emptied_directory_is_a_new_incarnation_even_if_its_key_is_elsewhere() {
    let (guard, path) = directory();
    let runtime = Runtime::real();
    let key_path = guard.path().join("key");
    let first = Identity::open(&runtime, &path, Some(&key_path), "n", KNOWN).await.unwrap();
    runtime.disk.remove_all(&path).await.unwrap();
    let second = Identity::open(&runtime, &path, Some(&key_path), "n", KNOWN).await.unwrap();
    assert_ne!(first.incarnation(), second.incarnation());
    assert_ne!(first.public_key(), second.public_key());
    assert_eq!(second.start_count(), 1);
}

#[tokio::test]
async fn reset_creates_a_new_incarnation() {
    let (_guard, path) = directory();
    let runtime = Runtime::real();
    let identity = Identity::open(&runtime, &path, None, "n", KNOWN).await.unwrap();
    let before = (identity.incarnation(), identity.public_key());
    identity.join_cluster(cluster(&identity)).await.unwrap();
    identity.reset().await.unwrap();
    assert_ne!(before, (identity.incarnation(), identity.public_key()));
    assert_eq!(identity.cluster(), None);
    let again = Identity::open(&runtime, &path, None, "n", KNOWN).await.unwrap();
    assert_eq!((again.incarnation(), again.start_count()), (identity.incarnation(), 2));
}

#[tokio::test]
async fn a_node_enters_a_cluster_only_with_its_own_grant() {
    let (_guard, path) = directory();
    let runtime = Runtime::real();
    let identity = Identity::open(&runtime, &path, None, "n", KNOWN).await.unwrap();
    let good = cluster(&identity);
    let key = SigningKey::from_bytes(&[1; 32]);
    let foreign = Grant::sign(&key, "c", identity.incarnation() ^ 1, identity.public_key(), "n");
    for bad in [
        Cluster { grant: foreign, ..good.clone() },
        Cluster { keys: vec![[5; 32]], ..good.clone() },
        Cluster { id: "other".into(), ..good.clone() },
    ] {
        assert!(matches!(identity.join_cluster(bad).await, Err(IdentityError::Grant)));
    }
    identity.join_cluster(good).await.unwrap();
}

#[tokio::test]
async fn a_program_that_does_not_support_the_clusters_version_is_refused() {
    let (_guard, path) = directory();
    let runtime = Runtime::real();
    let open = async |knows| Identity::open(&runtime, &path, None, "n", knows).await;
    open(OLDEST - 1).await.unwrap();
    open(OLDEST - 1).await.unwrap();
    let identity = open(KNOWN).await.unwrap();
    assert!(matches!(open(OLDEST - 1).await, Err(IdentityError::Newer { .. })), "the first start protects the data");
    identity.require_cluster_version(FIRST).await.unwrap();
    identity.reset().await.unwrap();
    let again = open(KNOWN).await.unwrap();
    assert!(open(OLDEST - 1).await.is_err(), "the version never falls, neither at a start nor with a new incarnation");

    again.require_cluster_version(KNOWN + 1).await.unwrap();
    let error = Identity::open(&runtime, &path, None, "n", KNOWN).await.unwrap_err();
    assert!(error.to_string().ends_with("start the release that last used this data, or a newer one"), "{error}");
}

#[tokio::test]
async fn damage_and_foreign_keys_are_reported() {
    let (guard, path) = directory();
    let runtime = Runtime::real();
    Identity::open(&runtime, &path, None, "n", KNOWN).await.unwrap();
    let other = guard.path().join("other");
    Identity::open(&runtime, &other, None, "m", KNOWN).await.unwrap();

    let error = Identity::open(&runtime, &path, Some(&other.join(KEY_FILE)), "n", KNOWN).await.unwrap_err();
    assert!(matches!(error, IdentityError::KeyForeign { .. }), "{error}");
    let error = Identity::open(&runtime, &path, Some(&guard.path().join("none")), "n", KNOWN).await.unwrap_err();
    assert!(matches!(error, IdentityError::KeyMissing { .. }), "{error}");

    let mut bytes = runtime.disk.read(&path.join(IDENTITY_FILE)).await.unwrap().to_vec();
    bytes[9] ^= 4;
    runtime.disk.replace(&path.join(IDENTITY_FILE), bytes.into()).await.unwrap();
    let error = Identity::open(&runtime, &path, None, "n", KNOWN).await.unwrap_err();
    assert!(matches!(error, IdentityError::File { error: NodeFileError::Damaged, .. }), "{error}");
}

#[test]
fn the_file_formats_stay_the_same() {
    let key = SigningKey::from_bytes(&[1; 32]);
    let grant = Grant::sign(&key, "c", 300, [2; 32], "a");
    let cluster = Some(Cluster { id: "c".into(), keys: vec![[3; 32]], grant });
    let stored = StoredIdentity { incarnation: 300, public_key: [2; 32], counter: 4, label: "a".into(), cluster };
    let stored_key = StoredKey { incarnation: 300, seed: [5; 32] };
    crate::golden::assert_golden(&[
        ("file-identity", node_file::encode(IDENTITY_MAGIC, &stored).to_vec()),
        ("file-node-key", node_file::encode(KEY_MAGIC, &stored_key).to_vec()),
    ]);
}
