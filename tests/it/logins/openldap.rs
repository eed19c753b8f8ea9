//! Logins at a real OpenLDAP server, which `ci/setup --tests` installs.

use std::fs::File;
use std::process::{Child, Command, Stdio};

use holdfast_backend::logical::Operation::Update;
use serde_json::{Value, json};
use tempfile::TempDir;

use super::log_in;
use crate::support::local::LocalNode;
use crate::support::poll_until;
use crate::support::ports::Ports;
use crate::support::tls::TestCa;

/// Like Active Directory, the directory returns only some entries at once, and the rest in pages. Its users cannot search
/// `ou=closed`. Three wrong passwords lock an account, and nobody sees the lock of `gus`.
const CONFIG: &str = r#"
include /etc/ldap/schema/core.schema
include /etc/ldap/schema/cosine.schema
include /etc/ldap/schema/inetorgperson.schema
include /etc/ldap/schema/nis.schema
modulepath /usr/lib/ldap
moduleload back_mdb
moduleload ppolicy
TLSCertificateFile vault.crt
TLSCertificateKeyFile vault.key
sizelimit size.soft=2 size.hard=2 size.prtotal=unlimited
database mdb
suffix "dc=shop"
rootdn "cn=admin,dc=shop"
rootpw sesame
directory .
maxsize 10485760
access to dn.exact="cn=vault,dc=shop" attrs=userPassword by self write by anonymous auth by * none
access to attrs=userPassword by anonymous auth by * none
access to dn.subtree="ou=closed,dc=shop" by dn.exact="cn=vault,dc=shop" read by * none
access to dn.exact="uid=gus,ou=people,dc=shop" attrs=pwdAccountLockedTime by * none
access to * by * read
overlay ppolicy
ppolicy_default "cn=passwords,dc=shop"
"#;

/// The entries without their common end `dc=shop`: name, class, and further attributes.
const ENTRIES: &[(&str, &str, &[&str])] = &[
    ("", "organization", &["objectClass: dcObject", "o: shop"]),
    (
        "cn=passwords",
        "organizationalRole",
        &["objectClass: pwdPolicy", "pwdAttribute: userPassword", "pwdLockout: TRUE", "pwdMaxFailure: 3"],
    ),
    ("cn=vault", "organizationalRole", &["objectClass: simpleSecurityObject", "userPassword: own"]),
    ("ou=people", "organizationalUnit", &[]),
    ("uid=Ann,ou=people", "inetOrgPerson", &["cn: Ann Lee", "sn: Lee", "userPassword: sesame"]),
    ("uid=bob,ou=people", "inetOrgPerson", &["cn: Bob", "sn: Bob", "userPassword: sesame", "employeeType: contractor"]),
    ("uid=carl,ou=people", "inetOrgPerson", &["cn: Carl", "sn: Carl", "userPassword: sesame"]),
    ("uid=eu/eve,ou=people", "inetOrgPerson", &["cn: Eve", "sn: Eve", "userPassword: sesame"]),
    ("uid=gus,ou=people", "inetOrgPerson", &["cn: Gus", "sn: Gus", "userPassword: sesame", "mail: gus@shop.test"]),
    ("ou=closed", "organizationalUnit", &[]),
    ("uid=dora,ou=closed", "inetOrgPerson", &["cn: Dora", "sn: Dora", "userPassword: sesame"]),
    ("ou=groups", "organizationalUnit", &[]),
    ("cn=one,ou=groups", "groupOfNames", &["member: uid=Ann,ou=people,dc=shop"]),
    ("cn=two,ou=groups", "groupOfNames", &["member: uid=Ann,ou=people,dc=shop"]),
    ("cn=Dev,ou=groups", "groupOfNames", &["member: uid=Ann,ou=people,dc=shop"]),
    ("cn=R&D/Ops,ou=groups", "groupOfNames", &["member: uid=eu/eve,ou=people,dc=shop"]),
    ("cn=posix,ou=groups", "posixGroup", &["gidNumber: 1", "memberUid: gus"]),
    ("cn=other,ou=groups", "groupOfNames", &["member: uid=bob,ou=people,dc=shop"]),
];

pub struct Directory {
    server: Child,
    plain: u16,
    tls: u16,
    /// The CA certificate in PEM.
    ca: String,
    _folder: TempDir,
    _ports: Ports,
}

impl Drop for Directory {
    fn drop(&mut self) {
        let _ = self.server.kill();
        let _ = self.server.wait();
    }
}

impl Directory {
    pub fn url(&self) -> String {
        format!("ldap://127.0.0.1:{}", self.plain)
    }

    pub fn start() -> Directory {
        let mut ports = Ports::reserve();
        let (plain, tls) = (ports.next(), ports.next());
        let folder = tempfile::Builder::new().prefix("holdfast-it-").tempdir().expect("a folder");
        let ca = TestCa::new("directory CA").write_files(folder.path(), "directory");
        let ca = std::fs::read_to_string(ca).expect("a certificate");
        let entries: String = ENTRIES.iter().map(|(name, class, more)| entry(name, class, more)).collect();
        std::fs::write(folder.path().join("slapd.conf"), CONFIG).expect("a file");
        std::fs::write(folder.path().join("entries"), entries).expect("a file");
        let run = |program: &str, flags: &[&str]| {
            let log = File::options().create(true).append(true).open(folder.path().join("log")).expect("a file");
            let mut command = Command::new(program);
            command.args(["-f", "slapd.conf"]).args(flags).current_dir(folder.path()).stdin(Stdio::null());
            command.stdout(log.try_clone().expect("a file")).stderr(log);
            command.spawn().unwrap_or_else(|error| panic!("{program}: {error}: run `ci/setup --tests`"))
        };
        let filled = run("/usr/sbin/slapadd", &["-l", "entries"]).wait().expect("it ends");
        assert!(filled.success(), "{}", std::fs::read_to_string(folder.path().join("log")).unwrap_or_default());
        let addresses = format!("ldap://127.0.0.1:{plain} ldaps://127.0.0.1:{tls}");
        let server = run("/usr/sbin/slapd", &["-h", &addresses, "-d", "none"]);
        poll_until("the directory listens", 20, || std::net::TcpStream::connect(("127.0.0.1", tls)).ok().map(drop));
        Directory { server, plain, tls, ca, _folder: folder, _ports: ports }
    }
}

/// An entry in LDIF (RFC 2849).
fn entry(name: &str, class: &str, more: &[&str]) -> String {
    let dn = if name.is_empty() { "dc=shop".to_string() } else { format!("{name},dc=shop") };
    let own = dn.split(',').next().unwrap_or_default().replace('=', ": ");
    format!("dn: {dn}\nobjectClass: {class}\n{own}\n{}\n\n", more.join("\n")).replace("\n\n\n", "\n\n")
}

/// Leaves out `bob`, who has a right password.
const STAFF: &str = "(&({{.UserAttr}}={{.Username}})(!(employeeType=contractor)))";

#[tokio::test]
async fn people_log_in_at_a_real_directory() {
    needs!("slapd");
    let directory = Directory::start();
    let node = LocalNode::start().await;
    node.write("sys/auth/ldap", json!({"type": "ldap"})).await;
    node.write("auth/ldap/groups/dev", json!({"policies": "of-dev"})).await;
    let plain = format!("ldap://127.0.0.1:{}", directory.plain);
    let configure = async |changes: Value| {
        let mut config = json!({
            "url": plain, "userdn": "ou=people,dc=shop", "userattr": "uid", "groupdn": "ou=groups,dc=shop",
            "binddn": "cn=vault,dc=shop", "bindpass": "own", "userfilter": "", "starttls": false, "certificate": "",
        });
        config.as_object_mut().expect("an object").extend(changes.as_object().expect("an object").clone());
        node.write("auth/ldap/config", config).await;
    };
    let begin = async |name: &str, password: &str| {
        log_in(&node, &format!("auth/ldap/login/{name}"), json!({ "password": password })).await
    };
    let renew = async |token: &str| node.call(Update, "auth/token/renew-self", token, json!({})).await;

    configure(json!({})).await;
    let ann = begin("ann", "sesame").await.unwrap();
    assert_eq!(ann.token_policies, ["default", "of-dev"], "Dev is on the second page of the groups");
    assert_eq!(begin("bob", "sesame").await.unwrap().token_policies, ["default"]);
    assert_eq!(begin("ANN", "sesame").await.unwrap().entity_id, ann.entity_id);
    for (name, password) in [("ann", "wrong"), ("nobody", "sesame"), ("dora", "sesame"), ("*", "sesame")] {
        assert!(begin(name, password).await.is_err(), "{name}");
    }

    // Without the attribute, the distinguished name decides. This directory writes `cn` in lower case.
    node.write("auth/ldap/groups/cn=dev,ou=groups,dc=shop", json!({"policies": "of-dn"})).await;
    for (is_old, attribute, policy) in [(true, "o", "of-dn"), (false, "o", "of-dev"), (true, "cn", "of-dev")] {
        configure(json!({ "use_pre111_group_cn_behavior": is_old, "groupattr": attribute })).await;
        assert_eq!(begin("ann", "sesame").await.unwrap().token_policies, ["default", policy]);
    }
    configure(json!({ "use_pre111_group_cn_behavior": false })).await;

    // The filter counts however the server searches.
    for by in [json!({}), json!({"binddn": "", "bindpass": ""}), json!({"binddn": "", "discoverdn": true})] {
        let mut changes = json!({ "userfilter": STAFF, "discoverdn": false });
        changes.as_object_mut().expect("an object").extend(by.as_object().expect("an object").clone());
        configure(changes).await;
        assert_eq!(begin("ann", "sesame").await.unwrap().token_policies, ["default", "of-dev"], "{by}");
        assert!(begin("bob", "sesame").await.is_err(), "{by}");
    }
    // Users who may not search can log in if every user may.
    configure(json!({"binddn": "", "discoverdn": false, "userdn": "ou=closed,dc=shop"})).await;
    assert!(begin("dora", "sesame").await.is_ok());

    let secure = format!("ldaps://127.0.0.1:{}", directory.tls);
    for (url, starttls) in [(&secure, false), (&plain, true)] {
        configure(json!({ "url": url, "starttls": starttls, "certificate": directory.ca })).await;
        assert!(begin("ann", "sesame").await.is_ok(), "{url}");
        configure(json!({ "url": url, "starttls": starttls })).await;
        assert!(begin("ann", "sesame").await.unwrap_err().contains("certificate"), "{url}");
    }

    configure(json!({})).await;
    let carl = begin("carl", "sesame").await.unwrap().client_token;
    renew(&carl).await.expect("nothing has changed");
    for _ in 0..3 {
        assert!(begin("carl", "wrong").await.is_err());
    }
    assert!(begin("carl", "sesame").await.is_err(), "the directory has locked the account");
    assert!(renew(&carl).await.unwrap_err().to_string().contains("any more"));
    renew(&ann.client_token).await.expect("other accounts are not locked");
}

/// Returns a node whose mount `ldap` searches the directory as `cn=vault`.
async fn node_for(directory: &Directory) -> std::sync::Arc<LocalNode> {
    let node = LocalNode::start().await;
    node.write("sys/auth/ldap", json!({"type": "ldap"})).await;
    let config = json!({
        "url": format!("ldap://127.0.0.1:{}", directory.plain), "userdn": "ou=people,dc=shop", "userattr": "uid",
        "groupdn": "ou=groups,dc=shop", "binddn": "cn=vault,dc=shop", "bindpass": "own",
    });
    node.write("auth/ldap/config", config).await;
    node
}

#[tokio::test]
async fn a_renewal_notices_a_lock_that_binddn_cannot_see() {
    needs!("slapd");
    let directory = Directory::start();
    let node = node_for(&directory).await;
    let begin = async |password: &str| log_in(&node, "auth/ldap/login/gus", json!({ "password": password })).await;
    let token = begin("sesame").await.unwrap().client_token;
    let renew = async || node.call(Update, "auth/token/renew-self", &token, json!({})).await;
    renew().await.expect("the account is not locked");
    for _ in 0..3 {
        assert!(begin("wrong").await.is_err());
    }
    assert!(renew().await.unwrap_err().to_string().contains("any more"));
}

#[tokio::test]
async fn each_spelling_of_a_name_has_the_same_entity_and_policies() {
    needs!("slapd");
    let directory = Directory::start();
    let node = node_for(&directory).await;
    let filter = "(|(uid={{.Username}})(mail={{.Username}}))";
    node.write(
        "auth/ldap/config",
        json!({"userfilter": filter, "username_as_alias": true, "case_sensitive_names": true}),
    )
    .await;
    node.write("auth/ldap/groups/posix", json!({"policies": "of-group"})).await;
    node.write("auth/ldap/users/gus", json!({"policies": "of-user"})).await;
    let mut entity = None;
    for name in ["gus@shop.test", "gus", "GUS", "\u{ff47}us"] {
        let login = log_in(&node, &format!("auth/ldap/login/{name}"), json!({"password": "sesame"})).await.unwrap();
        assert_eq!(login.token_policies, ["default", "of-group", "of-user"], "{name}");
        assert_eq!(*entity.get_or_insert(login.entity_id.clone()), login.entity_id, "{name}");
    }
    node.write("auth/ldap/config", json!({"userattr": "mail"})).await;
    let login = log_in(&node, "auth/ldap/login/gus", json!({"password": "sesame"})).await.unwrap();
    assert_eq!(Some(login.entity_id), entity, "the address does not replace the name in the DN");
}

#[tokio::test]
async fn no_name_escapes_the_entity_of_another() {
    needs!("slapd");
    let directory = Directory::start();
    let names = ["gus", "gus@shop.test", "\u{ff47}us"];
    for (userattr, first) in
        ["uid", "mail", "objectClass"].into_iter().flat_map(|userattr| names.map(|name| (userattr, name)))
    {
        let node = node_for(&directory).await;
        let filter = "(|(uid={{.Username}})(mail={{.Username}}))";
        node.write("auth/ldap/config", json!({"userfilter": filter, "username_as_alias": true, "userattr": userattr}))
            .await;
        let begin =
            async |name: &str| log_in(&node, &format!("auth/ldap/login/{name}"), json!({"password": "sesame"})).await;
        if first.is_ascii() {
            // Release 0.4.0 has created an alias for each typed name.
            let alias = json!({"name": first, "mount_accessor": super::accessor(&node, "ldap").await});
            node.write("identity/entity-alias", alias).await;
        }
        let login = begin(first).await.unwrap();
        assert_eq!(
            login.metadata["username"],
            if first.is_ascii() { first } else { names[usize::from(userattr == "mail")] }
        );
        node.write(&format!("identity/entity/id/{}", login.entity_id), json!({"disabled": true})).await;
        for name in names {
            assert!(begin(name).await.unwrap_err().contains("permission denied"), "{userattr}: {first}, then {name}");
        }
        begin("carl").await.expect("another user");
    }
}

#[tokio::test]
async fn users_and_groups_may_have_slashes() {
    needs!("slapd");
    let directory = Directory::start();
    let node = node_for(&directory).await;
    node.write("auth/ldap/groups/R&D/Ops", json!({"policies": "of-group"})).await;
    node.write("auth/ldap/users/eu/eve", json!({"policies": "of-user"})).await;
    let begin = async |password: &str| log_in(&node, "auth/ldap/login/eu/eve", json!({ "password": password })).await;
    assert_eq!(begin("sesame").await.unwrap().token_policies, ["default", "of-group", "of-user"]);

    node.write("sys/auth/ldap/tune", json!({"user_lockout_config": {"lockout_threshold": "1"}})).await;
    assert!(begin("wrong").await.is_err() && begin("sesame").await.is_err());
    let accessor = super::accessor(&node, "ldap").await;
    node.write(&format!("sys/locked-users/{}/unlock/eu/eve", accessor.as_str().unwrap()), json!({})).await;
    assert!(begin("sesame").await.is_ok());
}

#[tokio::test]
async fn the_server_rotates_its_own_password() {
    needs!("slapd");
    let directory = Directory::start();
    let node = node_for(&directory).await;
    let rotate = async || node.call(Update, "auth/ldap/config/rotate-root", &node.root, json!({})).await;
    let begin = async || log_in(&node, "auth/ldap/login/ann", json!({"password": "sesame"})).await;
    for _ in 0..2 {
        rotate().await.expect("a rotation");
        node.write("auth/ldap/config", json!({"token_ttl": "1h"})).await;
        begin().await.expect("a login");
    }
    node.write("auth/ldap/config", json!({"bindpass": "own"})).await;
    assert!(begin().await.unwrap_err().contains("refused binddn"), "the directory has another password");

    // This user may not change the password.
    node.write("auth/ldap/config", json!({"binddn": "uid=bob,ou=people,dc=shop", "bindpass": "sesame"})).await;
    assert!(rotate().await.unwrap_err().to_string().contains("refuses the new password"));
    begin().await.expect("the old password still works");
}

#[tokio::test]
async fn an_entity_stays_with_its_entry_and_a_namesake_does_not_get_it() {
    needs!("slapd");
    let directory = Directory::start();
    let node = node_for(&directory).await;
    node.write("auth/ldap/config", json!({ "userattr": "sn", "userfilter": "(uid={{.Username}})" })).await;
    let begin =
        async |name: &str| log_in(&node, &format!("auth/ldap/login/{name}"), json!({ "password": "sesame" })).await;
    let rename = |user: &str, name: &str| {
        let script = format!(
            "printf 'dn: uid={user},ou=people,dc=shop\\nchangetype: modify\\nreplace: sn\\nsn: {name}\\n' | \
             ldapmodify -x -H {} -D cn=admin,dc=shop -w sesame",
            directory.url()
        );
        assert!(Command::new("sh").args(["-c", &script]).output().expect("it runs").status.success());
    };
    let ann = begin("ann").await.unwrap().entity_id;
    rename("carl", "Lee");
    assert!(begin("carl").await.unwrap_err().contains("another LDAP entry"));
    rename("Ann", "Kim");
    assert_eq!(begin("ann").await.unwrap().entity_id, ann);
}
