//! The argument of `server -restore`, with the names that the scripts of users choose.

use super::copies::{move_data_aside, remove_targets, restore_at_start, save_snapshot};
use super::relatives::{give_access, spawn_with_restore};
use crate::support::bucket::MockBucket;
use crate::support::{Cluster, poll_until};

#[test]
fn the_store_decides_what_a_name_is_and_a_refusal_says_what_was_found() {
    let mut cluster = Cluster::start_ready(1);
    assert!(cluster.put(0, "app", "saved"));
    let (bucket, snapshot) = (MockBucket::start(cluster.ports.next()), std::fs::read(save_snapshot(&cluster)).unwrap());
    let names = ["cron/monday.snapshot", "cron/vault.snap.gz", "cron/host@night"];
    bucket.state().objects.extend(names.map(|name| (name.to_string(), snapshot.clone())));
    give_access(&mut cluster.nodes[0], &bucket.schedule("1h", "0"));
    remove_targets(&cluster.nodes[0]);
    for (scheme, name) in ["s3", "S3", "s3"].into_iter().zip(names) {
        move_data_aside(&mut cluster.nodes[0]);
        restore_at_start(&mut cluster.nodes[0], format!("{scheme}://backups/{name}").as_ref());
        cluster.unseal(&cluster.nodes[0]);
        assert_eq!(poll_until(name, 30, || cluster.read(0, "app")), "saved");
    }

    let node = &mut cluster.nodes[0];
    move_data_aside(node);
    for (argument, words) in [
        ("s3://backups/cron@latest", r#"The last names are ["host@night", "monday.snapshot""#),
        ("s3://backups/cron/monday", "no file was found there"),
        ("http://127.0.0.1:9/backups/a.snap", "must begin with s3://"),
    ] {
        spawn_with_restore(node, argument);
        assert!(!node.wait_for_exit(60).success());
        assert!(node.log().contains(words), "{}", node.log());
    }
    spawn_with_restore(node, "");
    node.wait_for_log(&["-restore has an empty value"]);
}
