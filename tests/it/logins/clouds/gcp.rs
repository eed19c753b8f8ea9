//! The login `gcp`.

use holdfast_backend::logical::{Auth, Error};
use serde_json::{Value, json};

use super::google_services::{self, Google, WEB, claims_of_account, claims_of_instance};
use super::{Key, Mount, StandIn, assert_refused, assert_unavailable, from_now, unsigned, with};
use crate::support::poll_until;

/// Starts a mount with the role `account` of the type `iam`, and `machine` of the type `gce`.
async fn start() -> (StandIn<Google>, Mount) {
    let google = google_services::start();
    let mount = Mount::start("gcp", &[], google.config()).await;
    mount.write("role/account", json!({ "type": "iam", "bound_service_accounts": WEB, "token_ttl": 600 })).await;
    mount.write("role/machine", json!({ "type": "gce", "bound_projects": "shop", "token_ttl": 600 })).await;
    (google, mount)
}

async fn log_in(mount: &Mount, role: &str, token: &str) -> Result<Auth, Error> {
    mount.log_in(json!({ "role": role, "jwt": token })).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_shared_alias_has_nothing_of_a_single_caller() {
    let (google, mount) = start().await;
    mount.add_group("folder-12").await;
    let token = google.sign_as_web(&claims_of_account("account"));
    for (projects, expected, groups) in [
        ("shop", json!({ "role": "account", "project_id": "shop" }), 1),
        ("shop,bank", json!({ "role": "account" }), 0),
    ] {
        let role = json!({ "bound_service_accounts": "*", "bound_projects": projects, "add_group_aliases": true });
        mount.write("role/account", role).await;
        let auth = log_in(&mount, "account", &token).await.unwrap();
        assert_eq!((&mount.alias(&auth).await["metadata"], auth.identity_policies.len()), (&expected, groups));
        assert_eq!(auth.metadata["service_account_email"], WEB);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn accounts_and_instances_get_their_aliases_and_groups() {
    let (google, mount) = start().await;
    let tokens =
        [google.sign_as_web(&claims_of_account("account")), google.sign_as_google(&claims_of_instance("machine"))];
    mount.add_group("folder-12").await;
    let role = mount.write("role/account", json!({ "add_group_aliases": true })).await;
    let auth = log_in(&mount, "account", &tokens[0]).await.unwrap();
    let expected =
        json!({ "project_id": "shop", "role": "account", "service_account_id": "101", "service_account_email": WEB });
    assert_eq!((json!(auth.metadata), &auth.identity_policies), (expected, &vec!["folder-12".to_string()]));
    assert_eq!(mount.alias(&auth).await["name"], role["role_id"]);

    mount
        .write("config", json!({ "iam_alias": "unique_id", "gce_alias": "instance_id", "gce_metadata": "zone" }))
        .await;
    assert_eq!(mount.alias(&log_in(&mount, "Account", &tokens[0]).await.unwrap()).await["name"], "101");
    let auth = log_in(&mount, "machine", &tokens[1]).await.unwrap();
    assert_eq!((json!(auth.metadata), auth.identity_policies.len()), (json!({ "zone": "europe-west1-b" }), 0));
    assert_eq!(mount.alias(&auth).await["name"], "gce-9001");
    assert!(mount.renew(&auth).await.is_ok(), "a renewal does not depend on the metadata");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_wrong_token_is_refused_before_the_server_uses_its_credentials() {
    let (google, mount) = start().await;
    let (own, of_instance) = (claims_of_account("account"), claims_of_instance("machine"));
    for (change, reason) in [
        (json!({ "exp": from_now(-90) }), "expired"),
        (json!({ "exp": null }), "expired"),
        (json!({ "exp": from_now(1200) }), "within 900 seconds"),
        (json!({ "nbf": from_now(300) }), "not valid yet"),
        (json!({ "aud": "vault/machine" }), "audience"),
        (json!({ "aud": "https://other.example" }), "audience"),
        (json!({ "aud": ["vault/account", "other"] }), "audience"),
        (json!({ "aud": null }), "audience"),
        (json!({ "sub": "other@shop.iam.gserviceaccount.com" }), "signature"),
        (json!({ "iss": "https://accounts.google.com" }), "signature"),
        (json!({ "sub": format!("other/../{WEB}") }), "`sub`"),
        (json!({ "sub": format!("{WEB}?a=b") }), "`sub`"),
        (json!({ "sub": ".." }), "`sub`"),
    ] {
        assert_refused(log_in(&mount, "account", &google.sign_as_web(&with(own.clone(), change))).await, reason);
    }
    let other = Key::new();
    for (role, id, claims) in [("account", "w1", &own), ("machine", "g1", &of_instance)] {
        for token in unsigned(id, claims).into_iter().chain([other.sign(id, claims)]) {
            assert_refused(log_in(&mount, role, &token).await, "signature");
        }
    }
    // A service account can sign the claims of any instance.
    let invented = google.sign_as_web(&with(of_instance.clone(), json!({ "iss": WEB })));
    assert_refused(log_in(&mount, "machine", &invented).await, "identity token of an instance");
    let short = google.sign_as_google(&with(of_instance, json!({ "google": null })));
    assert_refused(log_in(&mount, "machine", &short).await, "identity token of an instance");
    let token = google.sign_as_web(&own);
    google.lock().state.web_key = None;
    assert_refused(log_in(&mount, "account", &token).await, "signature");
    let requests = google.take_requests();
    assert!(requests.iter().all(|line| line.contains("/x509/") || line.ends_with("/certs")), "{requests:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn each_restriction_of_a_role_counts() {
    let (google, mount) = start().await;
    let (iam, gce) = (
        json!({ "type": "iam", "bound_service_accounts": "*", "max_jwt_exp": "1h" }),
        json!({ "type": "gce", "bound_projects": "shop" }),
    );
    let (in_zone, in_region) = (json!({ "bound_zones": "europe-west1-b" }), json!({ "bound_regions": "europe-west1" }));
    let (in_zone, in_region) = (with(gce.clone(), in_zone), with(gce.clone(), in_region));
    let cases = [
        (&iam, "bound_service_accounts", json!("101"), json!("102,other")),
        (&iam, "bound_projects", json!("bank,shop"), json!("bank")),
        (&iam, "allow_gce_inference", json!(true), json!(false)),
        (&gce, "bound_service_accounts", json!(WEB), json!("other")),
        (&gce, "bound_projects", json!("shop"), json!("sho")),
        (&gce, "bound_zones", json!("europe-west1-b"), json!("europe-west1-c")),
        (&gce, "bound_regions", json!("europe-west1"), json!("europe-west")),
        (&in_zone, "bound_regions", json!("europe-west1"), json!("us-east1")),
        (&gce, "bound_labels", json!("tier:web"), json!("tier:db")),
        (&gce, "bound_labels", json!({ "tier": "web" }), json!("tier:web,stage:")),
        (&in_zone, "bound_instance_groups", json!("absent,web"), json!("db,wide")),
        (&in_region, "bound_instance_groups", json!("wide"), json!("absent,db")),
    ];
    for (number, (base, field, matching, other)) in cases.into_iter().enumerate() {
        let role = format!("r{number}");
        let token = google.sign_as_google(&claims_of_instance(&role));
        mount.write(&format!("role/{role}"), with(base.clone(), json!({ field: matching }))).await;
        let auth = log_in(&mount, &role, &token).await.unwrap_or_else(|error| panic!("{field}: {error}"));
        assert!(mount.renew(&auth).await.is_ok(), "{field}");
        mount.write(&format!("role/{role}"), json!({ field: other })).await;
        assert_refused(log_in(&mount, &role, &token).await, field);
        assert_refused(mount.renew(&auth).await, field);
    }
    assert_refused(mount.try_write("role/account", json!({ "bound_zones": "a-b" })).await, "bound_zones");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_clock_of_google_may_be_ahead() {
    let (google, mount) = start().await;
    let token = |left| google.sign_as_google(&with(claims_of_instance("account"), json!({ "exp": from_now(left) })));
    log_in(&mount, "account", &token(950)).await.unwrap();
    mount.write("role/account", json!({ "max_jwt_exp": "1h" })).await;
    log_in(&mount, "account", &token(3650)).await.unwrap();
    assert_refused(log_in(&mount, "account", &token(3900)).await, "expires within");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_star_is_any_account_only_for_iam() {
    let (google, mount) = start().await;
    let token = google.sign_as_google(&claims_of_instance("machine"));
    mount.write("role/machine", json!({ "bound_service_accounts": "*" })).await;
    assert_refused(log_in(&mount, "machine", &token).await, "bound_service_accounts");
    mount.write("role/machine", json!({ "bound_service_accounts": "*,101" })).await;
    log_in(&mount, "machine", &token).await.unwrap();

    let token = google.sign_as_web(&claims_of_account("account"));
    mount.write("role/account", json!({ "bound_service_accounts": "*@shop.iam.gserviceaccount.com" })).await;
    assert_refused(log_in(&mount, "account", &token).await, "bound_service_accounts");
    mount.write("role/account", json!({ "bound_service_accounts": "*" })).await;
    log_in(&mount, "account", &token).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_role_for_the_instances_of_any_customer_is_refused() {
    let (_google, mount) = start().await;
    let open = json!({ "type": "gce", "bound_labels": "tier:web" });
    assert_refused(mount.try_write("role/open", open).await, "any customer");
    assert_refused(mount.try_write("role/machine", json!({ "bound_projects": "" })).await, "any customer");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_role_with_an_unknown_field_is_refused() {
    let (_google, mount) = start().await;
    for (path, body, field) in [
        ("role/typo", json!({ "type": "gce", "bound_project": "shop" }), "bound_project"),
        ("role/machine", json!({ "token_ttl": 5, "bound_label": "" }), "bound_label"),
        ("role/machine/labels", json!({ "remove": "tier", "ad": "tier:db" }), "ad"),
        ("role/account/service-accounts", json!({ "add": "102", "delete": WEB }), "delete"),
    ] {
        assert_refused(mount.try_write(path, body).await, &format!("{field:?}: is not a field"));
    }
    assert_refused(log_in(&mount, "typo", "token").await, "not found");
    assert_eq!(mount.read("auth/gcp/role/machine").await["token_ttl"], 600);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_old_key_stays_in_use_until_the_new_one_works() {
    let (google, mount) = start().await;
    google.lock().state.pending_key = Some("k11");
    mount.write("config/rotate-root", json!({})).await;
    let lists = || google.lock().requests.iter().filter(|line| line.contains("/keys?")).count();
    poll_until("the server tries to delete the old key", 60, || (lists() > 1).then_some(()));
    log_in(&mount, "account", &google.sign_as_web(&claims_of_account("account"))).await.unwrap();
    assert_eq!(google.lock().state.vault_keys.len(), 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn logins_and_renewals_end_with_the_account_or_the_instance() {
    let (google, mount) = start().await;
    let token = google.sign_as_google(&claims_of_instance("machine"));
    let auth = log_in(&mount, "machine", &token).await.unwrap();
    assert_eq!(mount.renew(&auth).await.unwrap().lease_duration.as_secs(), 600);
    let refused = async |reason: &str| {
        assert_refused(log_in(&mount, "machine", &token).await, reason);
        assert_refused(mount.renew(&auth).await, reason);
    };
    mount.write("role/machine", json!({ "token_policies": "more" })).await;
    assert_refused(mount.renew(&auth).await, "policies of this login have changed");
    google.lock().state.instance["status"] = json!("TERMINATED");
    refused("TERMINATED").await;
    google.lock().state.instance["id"] = json!("9002");
    refused("replaced").await;
    google.fail("/instances/", 404, json!({}));
    refused("does not know the instance").await;
    google.fail("/instances/", 403, json!({ "error": { "errors": [{ "domain": "usageLimits" }] } }));
    assert_unavailable(log_in(&mount, "machine", &token).await);
    google.fail("/instances/", 503, json!({}));
    assert_unavailable(mount.renew(&auth).await);
    google.lock().state.account["disabled"] = json!(true);
    refused("disabled").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn credentials_are_a_key_or_the_identity_of_the_server() {
    let google = google_services::start();
    let config = with(google.config(), json!({ "credentials": "" }));
    let mount = Mount::start("gcp", &[("GCE_METADATA_HOST", google.url.trim_start_matches("http://"))], config).await;
    mount.write("role/account", json!({ "type": "iam", "bound_service_accounts": WEB })).await;
    for _ in 0..2 {
        log_in(&mount, "account", &google.sign_as_web(&claims_of_account("account"))).await.unwrap();
    }
    assert_eq!(google.take_requests().iter().filter(|line| line.ends_with("/token")).count(), 1);
    assert_refused(mount.try_write("config/rotate-root", json!({})).await, "no key to rotate");
    // Such credentials would make the server send one of its files to a chosen address.
    let external =
        json!({ "type": "external_account", "credential_source": { "file": "token" }, "token_url": google.url });
    assert_refused(mount.try_write("config", json!({ "credentials": external.to_string() })).await, "key file");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rotation_replaces_only_the_own_key() {
    let (google, mount) = start().await;
    google.lock().state.vault_keys.insert("a-persons".into(), Key::new());
    let keys = || -> Vec<Value> { google.lock().state.vault_keys.keys().map(|id| json!(id)).collect() };
    let new = mount.write("config/rotate-root", json!({})).await["private_key_id"].clone();
    assert_ne!(new, "k1");
    mount.write("config", json!({ "iam_alias": "unique_id" })).await;
    assert_eq!(mount.read("auth/gcp/config").await["private_key_id"], new);
    poll_until("the old key is deleted", 60, || (keys() == [json!("a-persons"), new.clone()]).then_some(()));
    log_in(&mount, "account", &google.sign_as_web(&claims_of_account("account"))).await.unwrap();
}
