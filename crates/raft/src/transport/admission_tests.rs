use std::collections::BTreeMap;

use ed25519_dalek::SigningKey;

use super::*;
use crate::address_book::AddressRecord;
use crate::transport::testing::{cluster_key, join_test_cluster};
use crate::version::KNOWN;
use holdfast_base::runtime::Runtime;

struct Fixture {
    _directory: tempfile::TempDir,
    ours: Identity,
    theirs: Identity,
    book: AddressBook,
    removed: BTreeMap<Incarnation, u64>,
    version: u32,
    members: BTreeMap<Incarnation, PublicKey>,
}

impl Fixture {
    async fn new() -> Fixture {
        let directory = tempfile::tempdir().unwrap();
        let runtime = Runtime::real();
        let ours = Identity::open(&runtime, &directory.path().join("a"), None, "a", KNOWN).await.unwrap();
        let theirs = Identity::open(&runtime, &directory.path().join("b"), None, "b", KNOWN).await.unwrap();
        join_test_cluster(&ours).await;
        join_test_cluster(&theirs).await;
        let book = AddressBook::open(&runtime, directory.path()).await.unwrap();
        Fixture {
            _directory: directory,
            ours,
            theirs,
            book,
            removed: BTreeMap::new(),
            version: FIRST,
            members: BTreeMap::new(),
        }
    }

    fn hello(&self, purpose: ConnectionPurpose) -> Hello {
        let grant = self.theirs.cluster().unwrap().grant;
        let record = AddressRecord::sign(&self.theirs, 0, "b:8201");
        Hello {
            protocol: PROTOCOL,
            purpose,
            label: "b".into(),
            introduction: Introduction {
                incarnation: self.theirs.incarnation(),
                start: StartInfo { counter: self.theirs.start_count(), nonce: self.theirs.nonce(), term: 0 },
                last_log: None,
                report: ConditionsReport::default(),
                card: Some(SignedPeer { grant, record }),
                book: Vec::new(),
            },
        }
    }

    fn admit(&self, hello: &Hello) -> Result<PeerInfo, HelloReply> {
        self.admit_with(hello, self.theirs.public_key())
    }

    fn admit_with(&self, hello: &Hello, proven: PublicKey) -> Result<PeerInfo, HelloReply> {
        let rules = AdmissionContext {
            identity: &self.ours,
            book: &self.book,
            has_log: false,
            has_quorum: true,
            is_founding: false,
            removed: &|incarnation| self.removed.get(&incarnation).copied(),
            old_grant: &|_| None,
            cluster_version: &|| self.version,
            member_key: &|incarnation| self.members.get(&incarnation).copied(),
        };
        admit(hello, FIRST, proven, &rules).map_err(|refusal| refusal.reply)
    }
}

#[tokio::test]
async fn a_member_with_grant_and_key_is_admitted() {
    let world = Fixture::new().await;
    let peer = world.admit(&world.hello(ConnectionPurpose::Member)).unwrap();
    assert_eq!((peer.incarnation, peer.label.as_str()), (world.theirs.incarnation(), "b"));
    assert_eq!(world.book.address(peer.incarnation).as_deref(), Some("b:8201"));
}

#[tokio::test]
async fn a_node_with_another_grant_than_its_own_is_refused() {
    let world = Fixture::new().await;
    let hello = world.hello(ConnectionPurpose::Member);
    let refused = |hello: &Hello| match world.admit(hello) {
        Err(HelloReply::Refused(_)) => {}
        other => panic!("{other:?}"),
    };
    refused(&Hello { protocol: PROTOCOL + 1, ..hello.clone() });
    let with = |change: &dyn Fn(&mut Introduction)| {
        let mut hello = hello.clone();
        change(&mut hello.introduction);
        hello
    };
    refused(&with(&|introduction| introduction.card = None));
    refused(&with(&|introduction| introduction.incarnation ^= 1));
    let forged = Grant::sign(
        &SigningKey::from_bytes(&[66; 32]),
        "c",
        world.theirs.incarnation(),
        world.theirs.public_key(),
        "b",
    );
    refused(&with(&|introduction| introduction.card.as_mut().unwrap().grant = forged.clone()));
    let foreign = Grant::sign(&cluster_key(), "d", world.theirs.incarnation(), world.theirs.public_key(), "b");
    refused(&with(&|introduction| introduction.card.as_mut().unwrap().grant = foreign.clone()));
    // The grant is correct, but TLS has proved another key.
    assert!(matches!(world.admit_with(&hello, world.ours.public_key()), Err(HelloReply::Refused(_))));
}

#[tokio::test]
async fn a_node_distinguishes_itself_from_a_copy_of_its_directory() {
    let world = Fixture::new().await;
    let mut hello = world.hello(ConnectionPurpose::Member);
    hello.introduction.incarnation = world.ours.incarnation();
    assert!(matches!(world.admit(&hello), Err(HelloReply::Refused(reason)) if reason.contains("copy")));
    hello.introduction.start.nonce = world.ours.nonce();
    assert_eq!(world.admit(&hello), Err(HelloReply::Retry(ITSELF.into())));
}

#[tokio::test]
async fn a_node_that_does_not_support_the_clusters_version_learns_the_reason() {
    let mut world = Fixture::new().await;
    let hello = world.hello(ConnectionPurpose::Member);
    world.version = FIRST + 1;
    assert!(matches!(world.admit(&hello), Err(HelloReply::Refused(reason)) if reason.contains("newer release")));
    // Release 0.1.0 writes only the hello, and reads nothing after it.
    assert_eq!(decode_versioned::<Hello>(&encode(&hello)).unwrap(), (hello.clone(), FIRST));
    assert_eq!(decode_versioned::<Hello>(&encode_versioned(&hello, FIRST + 1)).unwrap(), (hello.clone(), FIRST + 1));
    assert_eq!(decode::<Hello>(&encode_versioned(&hello, FIRST + 1)).unwrap(), hello);
}

#[tokio::test]
async fn only_the_removed_member_gets_the_proof() {
    let mut world = Fixture::new().await;
    let hello = world.hello(ConnectionPurpose::Member);
    world.admit(&hello).unwrap();
    let mut copy = hello.clone();
    copy.introduction.start.nonce ^= 1;
    assert!(
        matches!(world.admit(&copy), Err(HelloReply::Refused(reason)) if reason.contains("move it aside and rejoin"))
    );

    world.removed.insert(world.theirs.incarnation(), 9);
    for purpose in [ConnectionPurpose::Member, ConnectionPurpose::Join] {
        let Err(HelloReply::Removed(removal)) = world.admit(&world.hello(purpose)) else { panic!("admitted") };
        let cluster = world.theirs.cluster().unwrap();
        assert!(removal.verify(&cluster, world.theirs.incarnation()));
        assert!(!removal.verify(&cluster, world.ours.incarnation()));
        assert!(!RemovalNotice { index: 10, ..(*removal).clone() }.verify(&cluster, world.theirs.incarnation()));
        assert!(!removal.verify(&Cluster { keys: vec![[3; 32]], ..cluster }, world.theirs.incarnation()));
    }
}

#[tokio::test]
async fn a_join_cannot_change_a_member() {
    let mut world = Fixture::new().await;
    let mut hello = world.hello(ConnectionPurpose::Join);
    hello.introduction.card = None;
    assert_eq!(world.admit(&hello).unwrap().purpose, ConnectionPurpose::Join);
    world.members.insert(world.theirs.incarnation(), world.theirs.public_key());
    assert!(world.admit(&hello).is_ok());
    world.members.insert(world.theirs.incarnation(), [8; 32]);
    assert!(matches!(world.admit(&hello), Err(HelloReply::Refused(_))));
}

#[tokio::test]
async fn a_node_without_a_cluster_tells_all_peers_to_retry() {
    let world = Fixture::new().await;
    world.ours.reset().await.unwrap();
    for purpose in [ConnectionPurpose::Member, ConnectionPurpose::Join] {
        assert!(matches!(world.admit(&world.hello(purpose)), Err(HelloReply::Retry(_))));
    }
}

proptest::proptest! {
    #[test]
    fn arbitrary_hellos_never_panic(bytes in proptest::collection::vec(proptest::prelude::any::<u8>(), 0..512)) {
        let _ = decode_versioned::<Hello>(&bytes);
        let _ = decode_versioned::<HelloReply>(&bytes);
    }
}
