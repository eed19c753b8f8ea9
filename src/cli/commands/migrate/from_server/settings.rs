//! Copies an object that consists of settings: a role, a policy, an identity, a configuration. The command reads each
//! one back, and removes it if the new server has not kept all its fields.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use super::{Copier, Verdict};
use crate::cli::commands::migrate::servers::fields::{self, Fields, Origin};
use crate::cli::commands::migrate::servers::kinds::{Class, Shape, Transfer};
use crate::cli::commands::migrate::servers::objects::Object;
use crate::cli::commands::migrate::servers::server::{RequestError, Side};
use crate::cli::commands::migrate::servers::{Data, number, text, texts};
use crate::client::ApiRequest;
use holdfast_backend::import::{Draft, ForeignMount, Import, Product, Report};
use holdfast_backend::logical::endpoint::EndpointInfo;
use holdfast_backend::logical::route::Field;
use holdfast_backend::logical::{Operation, Request, pattern};
use holdfast_backend::policy::builtin::DEFAULT_TEXT;
use holdfast_backend::{Backend, Effect, endpoint};
use holdfast_base::limits::IDENTITY_CHANGES;

const MEMBERS: &str = "member_entity_ids";

impl Copier {
    pub(super) async fn copy_settings(&self, object: &Object) -> Result<Verdict, RequestError> {
        let kind = object.kind;
        let Some(mut data) = object.read(&self.servers.old).await? else { return Ok(Verdict::Passed) };
        object.report_caveats(&data, &self.report);
        if let Some(verdict) = self.adapt(object, &mut data).await? {
            return Ok(verdict);
        }
        let present = object.read(&self.servers.new).await?;
        let wanted = Fields::new(kind, &data, Origin::Copy);
        let found = Fields::new(kind, present.as_ref().unwrap_or(&Data::new()), Origin::Copy);
        let differences = wanted.lost_in(&found);
        if differences.is_empty() && kind.shape == Shape::Single {
            return Ok(Verdict::Passed);
        } else if differences.is_empty() && present.is_some() {
            return Ok(Verdict::Present);
        }
        match kind.transfer {
            // A dry run has no mount whose defaults it could compare.
            Transfer::ByHand(_)
                if self.dry_run && present.is_none() && kind.shape == Shape::Single && kind.class == Class::Plain =>
            {
                return Ok(Verdict::Passed);
            }
            Transfer::ByHand(advice) => return Ok(Verdict::ByHand(advice)),
            Transfer::CopyUnless { field, advice } if wanted.is_set(field) => return Ok(Verdict::ByHand(advice)),
            _ => {}
        }
        let mut body = fields::to_write(kind, &data, present.as_ref());
        if let Some(reason) = find_refusal(object, &wanted, &body) {
            let kept =
                if present.is_some() && kind.shape != Shape::Single { "; the new server keeps its own" } else { "" };
            return Ok(Verdict::LeftOut(format!("{reason}{kept}")));
        }
        if let Some(present) = &present
            && !self.overwrite
            && !is_replaceable(object, &data, present, &found, &differences)
            && self.read_unwritten(object).as_ref() != Some(present)
        {
            return Ok(Verdict::Conflict(differences));
        }
        if let Some(blockers) = self.blockers_of(object) {
            return Ok(Verdict::LeftOut(format!("callers could gain rights without {blockers}: resolve that first")));
        }
        self.complete_body(object, &mut body, present.as_ref());
        if self.dry_run {
            let id = object.id(Side::Old).unwrap_or_default();
            self.ids.insert(id, object.id(Side::New).unwrap_or(id));
            return Ok(Verdict::Copied);
        }
        let written = self.write(object, body, present.as_ref()).await?;
        self.check_written(&written, &wanted).await
    }

    /// Adds the fields that a write needs, but a read does not show.
    fn complete_body(&self, object: &Object, body: &mut Data, present: Option<&Data>) {
        let needs_cas = |data: &Data| data.get("cas_required") == Some(&Value::Bool(true));
        match object.kind.class {
            Class::User if present.is_none() => {
                body.insert("password".to_string(), self.servers.new.client.runtime().entropy.base62(43).into());
            }
            Class::Policy if needs_cas(body) || present.is_some_and(needs_cas) => {
                body.insert("cas".to_string(), present.map_or(Value::from(-1), |it| number(it, "version").into()));
            }
            Class::MfaMethod => {
                let name = body.remove("name");
                body.extend(name.map(|name| ("method_name".to_string(), name)));
            }
            _ if is_legacy_aws_role(object, body) => {
                let policy = body.remove("policy_document").unwrap_or_default();
                *body = Data::from_iter([("policy".to_string(), policy)]);
            }
            _ => {}
        }
    }

    /// Returns a setting as a new mount shows it before the first write. The engine of this program answers, in memory.
    fn read_unwritten(&self, object: &Object) -> Option<Data> {
        let (path, runtime) = (object.kind.path, self.servers.new.client.runtime());
        let row = find_backend(object).filter(|_| object.kind.shape == Shape::Single)?.find(path)?;
        let empty = Import {
            product: Product::Vault,
            mount: &ForeignMount::default(),
            source: &BTreeMap::<String, Vec<u8>>::new(),
            sink: &mut BTreeMap::<String, Vec<u8>>::new(),
            report: &mut Report::default(),
            now: runtime.clock.now(),
            entropy: &runtime.entropy,
        };
        let request = Request { operation: Operation::Read, ..Request::internal(path) };
        match empty.call(&mut Draft::default(), &request, async |call| endpoint::run(row, call).await) {
            Ok(Effect::Answer(response)) => response.data,
            _ => None,
        }
    }

    /// Writes the object. Returns it with its id at the new server.
    async fn write(&self, object: &Object, mut body: Data, present: Option<&Data>) -> Result<Object, RequestError> {
        let mut object = object.clone();
        // One request may add only a limited number of members to a group.
        let mut missing: Vec<Value> = Vec::new();
        if let Some(Value::Array(members)) = body.get_mut(MEMBERS) {
            let kept: BTreeSet<&str> = present.into_iter().flat_map(|it| texts(it, MEMBERS)).collect();
            (*members, missing) =
                std::mem::take(members).into_iter().partition(|id| id.as_str().is_some_and(|id| kept.contains(id)));
        }
        loop {
            if let Some(Value::Array(members)) = body.get_mut(MEMBERS) {
                members.extend(missing.drain(..missing.len().min(IDENTITY_CHANGES)));
            }
            let creates = object.ids.is_some() && object.id(Side::New).is_none();
            match self.change(ApiRequest::post(write_path(&object), Value::Object(body.clone()))).await {
                Ok(answer) if creates => object = self.with_new_id(object, &answer.unwrap_or_default()).await?,
                Ok(_) => {}
                // The next attempt could not find the object without its id, and would create it again.
                Err(error) if creates && error.outcome_unknown => {
                    object = self.with_new_id(object, &Data::new()).await?;
                    if object.id(Side::New).is_none() {
                        return Err(error);
                    }
                }
                Err(error) => return Err(error),
            }
            if missing.is_empty() {
                return Ok(object);
            }
        }
    }

    async fn with_new_id(&self, object: Object, answer: &Data) -> Result<Object, RequestError> {
        let old_id = object.id(Side::Old).unwrap_or_default().to_string();
        if let Some(new_id) = ["id", "method_id"].map(|field| text(answer, field)).into_iter().find(|id| !id.is_empty())
        {
            self.ids.insert(&old_id, new_id);
            return Ok(Object { ids: Some(Box::new([Some(old_id), Some(new_id.to_string())])), ..object });
        }
        // The answer is lost, or an earlier attempt has created the object.
        let paired = Object::top(&object.mount, object.kind).pair_by_id(&self.servers, &Default::default()).await?;
        let found = paired.into_iter().find(|it| it.id(Side::Old) == Some(old_id.as_str())).unwrap_or(object);
        self.ids.insert(&old_id, found.id(Side::New).unwrap_or_default());
        Ok(found)
    }

    async fn check_written(&self, object: &Object, wanted: &Fields) -> Result<Verdict, RequestError> {
        let Some(written) = object.read(&self.servers.new).await? else {
            return Ok(Verdict::LeftOut("the new server does not show what was written".to_string()));
        };
        let lost = wanted.lost_in(&Fields::new(object.kind, &written, Origin::Copy));
        if lost.is_empty() {
            return Ok(Verdict::Copied);
        }
        let reason = format!("the new server does not keep {}", lost.join(", "));
        let removal = self.servers.new.repeat(|| self.change(ApiRequest::delete(write_path(object)))).await;
        Ok(Verdict::LeftOut(match removal {
            Ok(_) => reason,
            Err(_) => format!("{reason}; the object is there without that, and could not be removed: check it"),
        }))
    }
}

/// Returns whether the write loses nothing that somebody has written to the new server.
fn is_replaceable(object: &Object, data: &Data, present: &Data, found: &Fields, differences: &[String]) -> bool {
    match object.kind.class {
        Class::Policy => object.name == "default" && text(present, "policy") == DEFAULT_TEXT,
        // The group only lacks members, because an earlier run has ended or could not copy them.
        Class::Group => differences.iter().all(|field| {
            let wanted: BTreeSet<&str> = texts(data, field).collect();
            field.starts_with("member_") && texts(present, field).all(|id| wanted.contains(id))
        }),
        // Some settings show their defaults before the first write.
        _ if object.kind.shape == Shape::Single => {
            let fields = find_row(object).map(|row| row.fields).unwrap_or_default();
            let default = |name: &str| fields.iter().find(|field| field.name == name)?.default_as_json();
            found.set_names().all(|name| default(name).is_some_and(|default| present.get(name) == Some(&default)))
        }
        _ => object.is_built_in(present),
    }
}

/// Returns why the engine would refuse or ignore a field that is set. A dry run learns it in this way, and the new
/// server never has the object without that field.
fn find_refusal(object: &Object, wanted: &Fields, body: &Data) -> Option<String> {
    if is_legacy_aws_role(object, body)
        && let Some(name) = wanted.set_names().find(|name| !matches!(*name, "credential_type" | "policy_document"))
    {
        return Some(format!(
            "the role has {name} and two credential types: set one credential_type on the old server"
        ));
    }
    let row = find_row(object)?;
    let answer = row.find_operation(Operation::Read).map(|read| read.answer).unwrap_or_default();
    let is_kept = |field: &&Field| field.no_effect.is_none() || answer.iter().any(|it| it.name == field.name);
    body.iter().filter(|(name, _)| wanted.is_set(name)).find_map(|(name, value)| {
        match row.fields.iter().find(|field| field.name == name).filter(is_kept) {
            Some(field) => field.check_supported(value).err().map(|_| format!("{name} {}", field.about)),
            None => Some(format!("Holdfast does not support {name}")),
        }
    })
}

/// Returns whether a role has the two credential types that only a write of the older field `policy` gives.
fn is_legacy_aws_role(object: &Object, body: &Data) -> bool {
    object.mount.mount_type() == "aws" && text(body, "credential_type") == "iam_user,federation_token"
}

fn find_backend(object: &Object) -> Option<&'static dyn Backend> {
    crate::catalog::find_backend(object.mount.mount_type(), object.mount.is_auth(), &object.mount.options())
}

/// Returns the row that writes the object; `None` for the built-in mounts.
fn find_row(object: &Object) -> Option<EndpointInfo> {
    let backend = find_backend(object)?;
    let path = write_path(object);
    let path = path.strip_prefix(&object.mount.path)?;
    backend.rows().into_iter().find(|row| pattern::match_params(row.path, false, path).is_some())
}

fn write_path(object: &Object) -> String {
    match (object.kind.class, object.id(Side::New)) {
        (Class::MfaMethod, Some(id)) => format!("identity/mfa/method/totp/{id}"),
        (Class::MfaMethod, None) => "identity/mfa/method/totp".to_string(),
        _ => (object.api_path(Side::New))
            .unwrap_or_else(|| format!("{}{}", object.mount.path, object.kind.path.trim_end_matches("/id"))),
    }
}
