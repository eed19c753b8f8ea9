//! Finds and reads the mounts and objects of a server.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use serde_json::{Value, json};

use super::ids::IdMap;
use super::kinds::{self, Class, Kind, Shape};
use super::report::{FindingKind, Report};
use super::server::{ListResponse, RequestError, Server, Side};
use super::{Data, Servers, number, text};
use crate::cli::Failure;
use crate::client::ApiRequest;
use holdfast_backend::policy::parse::depends_on_slashes;
use holdfast_base::runtime::UnixTime;
use holdfast_outbound::error_text::ApiMessage;

/// The field in which a transit key gets the HMAC of a fixed text. It tells two keys apart without exporting them.
const KEY_MATERIAL: &str = "key_material";

/// The issuer that Vault may require if it checks the issuer of service accounts, and its configuration names none.
pub const KUBERNETES_ISSUER: &str = "kubernetes/serviceaccount";

/// Headers that Vault writes to its audit log without being asked.
const AUDITED_BY_VAULT: [&str; 3] = ["correlation-id", "user-agent", "x-correlation-id"];

#[derive(Debug)]
pub(crate) struct Mount {
    /// Path with a slash at its end; that of an auth method begins with `auth/`.
    pub path: String,
    /// The mount's entry in the server's table.
    pub data: Data,
}

pub(crate) type MountTable = BTreeMap<String, Arc<Mount>>;

/// An object, or a folder of objects, at the same place of both servers.
#[derive(Clone, Debug)]
pub(crate) struct Object {
    pub mount: Arc<Mount>,
    pub kind: &'static Kind,
    /// Empty for a single object and for the top folder. The name of another folder ends with a slash.
    pub name: String,
    /// For [`Shape::ById`]: the id at the old and at the new server, if the object is there.
    pub ids: Option<Box<[Option<String>; 2]>>,
}

impl Mount {
    /// Reads the secret engines and auth methods of a server, by their paths.
    pub async fn read_all(server: &Server) -> Result<MountTable, Failure> {
        Mount::read_tables(server).await.or_else(|(table, error)| {
            let (variable, reason) = (format!("VAULT_{}_TOKEN", server.side.name().to_uppercase()), error.reason()?);
            Err(Failure::server(format!("Error reading {table}: {reason}. {variable} sets its token.")))
        })
    }

    /// Like [`Mount::read_all`]. An error comes with the path of its request.
    pub async fn read_tables(server: &Server) -> Result<MountTable, (&'static str, RequestError)> {
        let mut mounts = BTreeMap::new();
        for (table, prefix) in [("sys/mounts", ""), ("sys/auth", "auth/")] {
            let entries =
                server.send(ApiRequest::get(table)).await.map_err(|error| (table, error))?.unwrap_or_default();
            for (path, entry) in entries {
                let Value::Object(data) = entry else { continue };
                let mount = Mount::new(format!("{prefix}{path}"), data);
                // Each Vault has this mount, and only Vault Enterprise can store something in it.
                if mount.mount_type() != "agent_registry" {
                    mounts.insert(mount.path.clone(), Arc::new(mount));
                }
            }
        }
        Ok(mounts)
    }

    pub fn new(path: String, mut data: Data) -> Mount {
        // The built-in mounts of a namespace have types such as `ns_system`.
        let mount_type = match text(&data, "type").trim_start_matches("ns_") {
            "generic" => "kv".to_string(),
            other => other.to_string(),
        };
        // Each product describes and sets up its built-in mounts in its own way.
        if matches!(mount_type.as_str(), "cubbyhole" | "identity" | "system" | "token") {
            data.retain(|name, _| name == "config" || name == "running_plugin_version" || name == "accessor");
            if let Some(Value::Object(config)) = data.get_mut("config") {
                config.retain(|name, _| !name.ends_with("_headers"));
            }
            if mount_type != "token" {
                data.remove("accessor");
            }
        }
        data.insert("type".to_string(), Value::from(mount_type));
        Mount { path, data }
    }

    pub fn mount_type(&self) -> &str {
        text(&self.data, "type")
    }

    pub fn is_auth(&self) -> bool {
        self.path.starts_with("auth/")
    }

    pub fn options(&self) -> BTreeMap<String, String> {
        let options = self.data.get("options").and_then(Value::as_object).into_iter().flatten();
        options.filter_map(|(name, value)| Some((name.clone(), value.as_str()?.to_string()))).collect()
    }

    /// Returns the kinds of the mount's objects; `None` if its type is unknown.
    pub fn kinds(&self) -> Option<&'static [Kind]> {
        kinds::of_mount(self.mount_type(), self.is_auth(), &self.options())
    }

    /// Returns whether both mounts have the same paths.
    pub fn has_engine_of(&self, other: &Mount) -> bool {
        let is_jwt = |mount: &Mount| matches!(mount.mount_type(), "jwt" | "oidc");
        (self.mount_type() == other.mount_type() && self.is_versioned() == other.is_versioned())
            || (is_jwt(self) && is_jwt(other))
    }

    fn is_versioned(&self) -> bool {
        self.mount_type() == "kv" && crate::catalog::is_versioned(&self.options())
    }
}

impl Object {
    /// Returns the only object of a kind, or its top folder.
    pub fn top(mount: &Arc<Mount>, kind: &'static Kind) -> Object {
        Object { mount: Arc::clone(mount), kind, name: String::new(), ids: None }
    }

    pub fn child(&self, name: &str) -> Object {
        Object { name: format!("{}{name}", self.name), ..self.clone() }
    }

    pub fn is_folder(&self) -> bool {
        match self.kind.shape {
            Shape::Single => false,
            Shape::Named { .. } => self.name.is_empty() || self.name.ends_with('/'),
            Shape::NamesOnly => self.name.is_empty(),
            Shape::ById { .. } => self.ids.is_none(),
        }
    }

    pub fn is_entity_alias(&self) -> bool {
        self.kind.class == Class::Alias && self.kind.path.starts_with("entity")
    }

    /// Returns the path in a report.
    pub fn path(&self) -> String {
        match self.kind.shape {
            Shape::ById { named_at: Some(at), .. } if !self.is_folder() => {
                format!("{}{at}{}", self.mount.path, self.name)
            }
            Shape::Named { at } | Shape::ById { at, .. } if !self.is_folder() => self.path_below(at, &self.name),
            Shape::Single => format!("{}{}", self.mount.path, self.kind.path),
            _ => self.path_below(self.kind.path, &self.name),
        }
    }

    /// Returns the path in the API of one server; `None` if the object has no id there.
    pub fn api_path(&self, side: Side) -> Option<String> {
        match self.kind.shape {
            Shape::ById { at, .. } => Some(self.path_below(at, self.id(side)?)),
            _ => Some(self.path()),
        }
    }

    /// Returns the path of the same secret below another endpoint of KV version 2, such as `data`.
    pub fn kv_path(&self, endpoint: &str) -> String {
        self.path_below(endpoint, &self.name)
    }

    pub fn id(&self, side: Side) -> Option<&str> {
        self.ids.as_ref()?[side as usize].as_deref()
    }

    /// Lists a folder, without the objects that are no data of the users.
    pub async fn list(&self, server: &Server) -> Result<ListResponse, RequestError> {
        let mut listing = server.list(&self.path()).await?;
        listing.names.retain(|name| match self.kind.class {
            Class::Policy if self.name.is_empty() => !matches!(name.as_str(), "root" | "response-wrapping"),
            // These leases are the tokens, by hashes that differ between the servers.
            Class::Lease if self.name.is_empty() => name != "auth/",
            // The lease of a wrapping token is below the path of the wrapped request. A list's path ends with a slash.
            Class::Lease => !matches!(name.as_str(), "" | "/") && !is_token_hash(name),
            _ => !name.is_empty(),
        });
        // OpenBao also lists the methods of the ancestors.
        if self.kind.class == Class::MfaMethod
            && !listing.names.is_empty()
            && let Some(parent) = server.parent()
        {
            let inherited = parent.list(&self.path()).await?.names;
            listing.names.retain(|id| !inherited.contains(id));
        }
        Ok(listing)
    }

    /// Reports each caveat once for all objects of this kind in the mount.
    pub fn report_caveats(&self, data: &Data, report: &Report) {
        for advice in self.kind.caveats_of(data) {
            report.add(FindingKind::Changed, &Object::top(&self.mount, self.kind).path(), advice);
        }
    }

    /// Reads the object; `None` if the server does not have it.
    pub async fn read(&self, server: &Server) -> Result<Option<Data>, RequestError> {
        let Some(path) = self.api_path(server.side) else { return Ok(None) };
        let found = match self.kind.class {
            Class::Token => server.look_up("auth/token/lookup-accessor", json!({ "accessor": self.name })).await,
            Class::Lease => server.look_up("sys/leases/lookup", json!({ "lease_id": self.name })).await,
            Class::SecretId => {
                let (folder, accessor) = path.rsplit_once('/').unwrap_or_default();
                server.look_up(&format!("{folder}-accessor/lookup"), json!({ "secret_id_accessor": accessor })).await
            }
            _ => server.read(ApiRequest::get(&path)).await,
        };
        match found {
            Ok(Some(data)) => self.complete(server, &path, data).await,
            Err(error) if self.means_absence(&error) => Ok(None),
            other => other,
        }
    }

    /// Reads the data of a version of KV version 2; `None` if it is deleted or destroyed.
    pub async fn read_version(&self, server: &Server, version: u64) -> Result<Option<Value>, RequestError> {
        let found = server.read(ApiRequest::get(self.kv_path("data")).query("version", version.to_string())).await?;
        Ok(found.and_then(|mut found| found.remove("data")))
    }

    /// Returns whether a server creates this object by itself, and `data` is still what it created. Another product may
    /// lack it.
    pub fn is_built_in(&self, data: &Data) -> bool {
        match (self.kind.class, self.name.as_str()) {
            (Class::Policy, "default-ceiling") => {
                holdfast_backend::policy::Policy::parse(&self.name, text(data, "policy")).is_ok_and(|policy| {
                    let is_unserved = |path: &str| path.starts_with("agent-registry/") || path.starts_with("policy/");
                    policy.rules.iter().all(|rule| is_unserved(&rule.path))
                })
            }
            (Class::OidcKey, "default") => {
                let periods = [number(data, "rotation_period"), number(data, "verification_ttl")];
                text(data, "algorithm") == "RS256"
                    && periods == [86_400; 2]
                    && super::texts(data, "allowed_client_ids").eq(["*"])
            }
            (Class::OidcProvider, "default") => {
                super::texts(data, "allowed_client_ids").eq(["*"])
                    && super::texts(data, "scopes_supported").next().is_none()
            }
            _ => false,
        }
    }

    /// Lists the objects of a kind with ids on both servers, and pairs those that correspond. Adds the pairs to `ids`.
    pub async fn pair_by_id(&self, servers: &Servers, ids: &IdMap) -> Result<Vec<Object>, RequestError> {
        let (old, new) = futures_util::future::try_join(self.list(&servers.old), self.list(&servers.new)).await?;
        if self.kind.class == Class::SshIssuer && (old.is_unserved || new.is_unserved) {
            return Ok(Vec::new());
        }
        let (old, new) = (self.read_labels(&servers.old, old).await?, self.read_labels(&servers.new, new).await?);
        let shared: BTreeSet<&String> = old.keys().filter(|id| new.contains_key(*id)).collect();
        // The names of identities ignore case.
        let mut unpaired: BTreeMap<String, VecDeque<&String>> = BTreeMap::new();
        for (id, label) in new.iter().filter(|(id, _)| !shared.contains(id)) {
            unpaired.entry(label.to_lowercase()).or_default().push_back(id);
        }
        let is_named = matches!(self.kind.shape, Shape::ById { named_at: Some(_), .. });
        let object = |id: &String, label: &String, ids: [Option<&String>; 2]| Object {
            name: if is_named { label.clone() } else { id.clone() },
            ids: Some(Box::new(ids.map(|id| id.cloned()))),
            ..self.clone()
        };
        let mut objects = Vec::new();
        for (id, label) in &old {
            let partner = match shared.contains(id) {
                true => Some(id),
                false => unpaired.get_mut(&label.to_lowercase()).and_then(VecDeque::pop_front),
            };
            if let Some(partner) = partner {
                ids.insert(id, partner);
            }
            objects.push(object(id, label, [Some(id), partner]));
        }
        objects.extend(unpaired.into_values().flatten().map(|id| object(id, &new[id], [None, Some(id)])));
        Ok(objects)
    }

    /// Returns the label of each listed id. Reads the objects whose labels the list does not have.
    async fn read_labels(
        &self,
        server: &Server,
        listing: ListResponse,
    ) -> Result<BTreeMap<String, String>, RequestError> {
        let mut found = BTreeMap::new();
        let Shape::ById { at, labels, named_at } = self.kind.shape else { return Ok(found) };
        let label = |data: &Data| {
            let label: String = labels.iter().map(|field| text(data, field)).collect();
            match self.kind.class {
                Class::SshIssuer => without_comment(&label),
                _ if named_at.is_some() => label,
                // The products end the text of a certificate differently.
                _ => label.trim_end().to_string(),
            }
        };
        for id in listing.names {
            let details = listing.details.get(&id).and_then(Value::as_object);
            let label = match details.filter(|details| labels.iter().any(|field| details.contains_key(*field))) {
                Some(details) => Some(label(details)),
                None => server.read(ApiRequest::get(self.path_below(at, &id))).await?.as_ref().map(label),
            };
            found.extend(label.map(|label| (id, label)));
        }
        Ok(found)
    }

    /// Adds what belongs to the object at other paths, and removes what only describes the server.
    async fn complete(&self, server: &Server, path: &str, mut data: Data) -> Result<Option<Data>, RequestError> {
        match self.kind.class {
            Class::AppRole => {
                data.extend(server.read(ApiRequest::get(format!("{path}/role-id"))).await?.unwrap_or_default())
            }
            Class::TransitKey => {
                let path = self.path_below("hmac", &self.name);
                // A rehearsal computes the HMAC of this text only.
                match server.look_up(&path, json!({ "input": "Y29tcGFyZQ==" })).await {
                    Ok(found) => {
                        data.extend(found.and_then(|mut it| it.remove("hmac")).map(|it| (KEY_MATERIAL.into(), it)))
                    }
                    // A soft-deleted key computes nothing.
                    Err(error) if error.code() == Some(400) => {}
                    Err(error) => return Err(error),
                }
            }
            // Vault allows slashes without such a setting.
            Class::Policy if depends_on_slashes(text(&data, "policy")) => {
                let mounts = Mount::read_tables(server).await.map_err(|(_, error)| error)?;
                if is_vault(&mounts) {
                    data.entry("allow_slashes_in_identity_templates").or_insert(Value::Bool(true));
                }
            }
            Class::GitHubMapping if data.is_empty() => return Ok(None),
            // The old server shows each field of the request that wrote the mapping, but uses only this one.
            Class::GitHubMapping => data.retain(|name, _| name == "value"),
            Class::KubernetesConfig
                if data.get("disable_iss_validation") == Some(&Value::Bool(false))
                    && text(&data, "issuer").is_empty() =>
            {
                data.insert("issuer".to_string(), Value::from(KUBERNETES_ISSUER));
            }
            // Vault still lists a token whose last use was a rewrap.
            Class::Token if data.get("num_uses").and_then(Value::as_i64).is_some_and(|uses| uses < 0) => {
                return Ok(None);
            }
            Class::SshCa | Class::SshIssuer => {
                let key = without_comment(text(&data, "public_key"));
                data.insert("public_key".to_string(), Value::from(key));
            }
            Class::AuditHeaders => {
                if let Some(Value::Object(headers)) = data.get_mut("headers") {
                    headers.retain(|name, it| !AUDITED_BY_VAULT.contains(&name.as_str()) || it["hmac"] == true);
                }
            }
            Class::OidcProvider => {
                // Without a setting, the issuer is the address of the server.
                let issuer = text(&data, "issuer").split("/v1/").next().unwrap_or_default().to_string();
                let is_own = self.name == "default" || issuer == server.client.config().address.trim_end_matches('/');
                data.insert("issuer".to_string(), Value::from(if is_own { String::new() } else { issuer }));
            }
            // One server may have removed what has ended, while the other was sealed.
            Class::Token | Class::Lease | Class::SecretId => {
                let ends = ["expire_time", "expiration_time"].map(|field| text(&data, field));
                let mut ends = ends.into_iter().filter(|end| !crate::client::api::is_never(end));
                if ends.any(|end| {
                    UnixTime::parse_rfc3339(end).is_some_and(|end| end <= server.client.runtime().clock.now())
                }) {
                    return Ok(None);
                }
            }
            _ => {}
        }
        // Vault may store a TTL above the maximum, and caps it at each login.
        let max_ttl = number(&data, "token_max_ttl");
        if self.mount.is_auth() && max_ttl > 0 && number(&data, "token_ttl") > max_ttl {
            data.insert("token_ttl".to_string(), Value::from(max_ttl));
        }
        Ok(Some(data))
    }

    fn means_absence(&self, error: &RequestError) -> bool {
        match self.kind.class {
            Class::Token => error.mentions(ApiMessage::UnknownToken),
            Class::Lease => error.mentions(ApiMessage::UnknownLease),
            Class::Crl | Class::SshCa => error.code() == Some(400),
            _ => false,
        }
    }

    fn path_below(&self, folder: &str, name: &str) -> String {
        let slash = if folder.is_empty() { "" } else { "/" };
        format!("{}{folder}{slash}{name}", self.mount.path)
    }
}

pub fn is_vault(mounts: &MountTable) -> bool {
    let version = mounts.get("sys/").map_or("", |mount| text(&mount.data, "running_plugin_version"));
    !version.ends_with("bao") && !version.ends_with("holdfast")
}

/// Returns whether the last part of a lease's id is the hash of a token. That of a secret is shorter.
fn is_token_hash(name: &str) -> bool {
    let name = name.split_once('.').map_or(name, |(name, _namespace)| name);
    name.strip_prefix('h').is_some_and(|hash| hash.len() == 64 && hash.bytes().all(|byte| byte.is_ascii_hexdigit()))
}

/// Returns the type and the bytes of a public SSH key. Not every product keeps its comment.
fn without_comment(key: &str) -> String {
    key.split_whitespace().take(2).collect::<Vec<_>>().join(" ")
}

/// Returns the versions in the metadata of a secret, by their numbers.
pub fn versions(metadata: &Data) -> BTreeMap<u64, &Data> {
    let versions = metadata.get("versions").and_then(Value::as_object).into_iter().flatten();
    versions.filter_map(|(number, version)| Some((number.parse().ok()?, version.as_object()?))).collect()
}
