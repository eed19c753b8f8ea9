//! Fills the fields of a row to their small limits. Trials show which values the row accepts.

use holdfast_backend::logical::Operation;
use holdfast_backend::logical::route::{Field, FieldKind};
use holdfast_base::limits::tenant::SMALL_FIELD;
use serde_json::{Map, Value, json};

use super::super::{MountedEndpoint, NAME, Server};
use super::Tenant;

/// The bytes of an entry at the small limits, with room for a comma and a sample.
const ENTRY_BYTES: usize = 60;

/// The secrets of KV get 4 MiB instead.
const SECRET_FACTOR: usize = 64;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Shape {
    ManyEntries,
    LongValues,
    LongNames,
    /// JSON needs six bytes for each.
    ControlCharacters,
}

/// The syntax of an entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Form {
    Name,
    Block,
    Address,
    Number,
    Url,
    Oid,
    Arn,
    Base64,
    PolicyRule,
    BatchItem,
}

/// A field with a form and a number of entries that its row accepts.
#[derive(Clone, Copy)]
struct Filler {
    field: &'static Field,
    form: Form,
    entries: usize,
}

/// The fields that a row accepts together.
pub(super) struct Filling {
    shape: Shape,
    fillers: Vec<Filler>,
}

impl Filling {
    /// Finds a form for each field, and then the sizes. This leaves a filled object with the usual name.
    pub(super) async fn find(server: &Server, tenant: &Tenant, place: &MountedEndpoint, shape: Shape) -> Filling {
        let is_accepted = async |fillers: &[Filler]| {
            let path = server.path(place, if place.is_object() { "trial" } else { NAME });
            let body = Filling { shape, fillers: fillers.to_vec() }.body(server, place, 1, 0);
            let Ok(response) = tenant.send(server, Operation::Update, &path, body).await else { return false };
            // The objects of earlier trials would slow the later ones, or keep their values.
            let issuer = response.data.as_ref().and_then(|data| data.get("issuer_id")?.as_str());
            let created = match issuer.filter(|_| place.row.path.contains("generate")) {
                Some(issuer) => Some(format!("pki/issuer/{issuer}")),
                None => (place.is_object() && path != server.path(place, NAME)).then_some(path),
            };
            if let Some(created) = created {
                let _ = tenant.send(server, Operation::Delete, &created, json!({})).await;
            }
            true
        };
        let mut fillers = Vec::new();
        let any_field = place.row.fields.iter().filter(|field| field.name == "*");
        let works = place.has(Operation::Update) && is_accepted(&[]).await;
        for field in place.fields().chain(any_field).filter(|_| works) {
            for &form in forms(field, server.sample(place, field.name), shape) {
                fillers.push(Filler { field, form, entries: 1 });
                if is_accepted(&fillers).await {
                    break;
                }
                fillers.pop();
            }
        }
        let sizes = [SMALL_FIELD.entries - 1, 100, 10];
        fillers.iter_mut().for_each(|filler| filler.entries = sizes[0]);
        if !fillers.is_empty() && !is_accepted(&fillers).await {
            for filler in std::mem::take(&mut fillers) {
                for entries in sizes {
                    if is_accepted(&[Filler { entries, ..filler }]).await {
                        fillers.push(Filler { entries, ..filler });
                        break;
                    }
                }
            }
            // Some limits count several fields together.
            while fillers.len() > 1 && !is_accepted(&fillers).await {
                fillers.iter_mut().for_each(|filler| filler.entries /= 4);
                fillers.retain(|filler| filler.entries > 1);
            }
        }
        let filling = Filling { shape, fillers };
        if place.is_object() && !is_secret(place) {
            let body = filling.body(server, place, 1, 0);
            let _ = tenant.send(server, Operation::Update, &server.path(place, NAME), body).await;
        }
        filling
    }

    /// Returns the divisor for a body that is about as large as two fields at their limits.
    pub(super) fn divisor_of_record(&self, place: &MountedEndpoint) -> usize {
        if is_secret(place) { SECRET_FACTOR } else { (self.fillers.len() / 2).max(1) }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.fillers.is_empty()
    }

    /// Returns the body at the limits divided by `divisor`. Bodies with the same `serial` have the same entries, because a
    /// mismatch between a request and its role would end a loop early.
    pub(super) fn body(&self, server: &Server, place: &MountedEndpoint, divisor: usize, serial: usize) -> Value {
        let mut body = server.body(place);
        // The default is RSA, whose keys take a random time.
        if place.fields().any(|field| field.name == "key_type") && body.get("key_type").is_none() {
            body["key_type"] = "ec".into();
        }
        for &Filler { field, form, entries } in &self.fillers {
            let factor = if is_secret(place) && (field.user_data || field.name == "*") { SECRET_FACTOR } else { 1 };
            let entries = (entries / divisor).max(1);
            let (count, length) = match self.shape {
                Shape::ManyEntries => (entries, ENTRY_BYTES * factor),
                _ => (1, entries * ENTRY_BYTES * factor),
            };
            let padding = if self.shape == Shape::ControlCharacters { "\u{1}" } else { "x" };
            let texts = (0..count).map(|number| entry(field, form, serial * 1000 + number, padding, length));
            let pairs = |texts: &mut dyn Iterator<Item = String>| -> Map<String, Value> {
                let pair = |(number, text): (usize, String)| match self.shape {
                    Shape::LongNames => (text, json!("v")),
                    _ => (format!("{serial}-{number}"), json!(text)),
                };
                texts.enumerate().map(pair).collect()
            };
            if field.name == "*" {
                body.as_object_mut().expect("an object").extend(pairs(&mut { texts }));
                continue;
            }
            // In a longer list of SSH users, `*` is no wildcard.
            let source = if field.name == "allowed_users" { "default_user" } else { field.name };
            let sample = body.get(source).and_then(Value::as_str).map(String::from);
            let last = if form == Form::Block { Some("0.0.0.0/0".to_string()) } else { sample };
            body[field.name] = match (form, field.kind) {
                (Form::BatchItem, _) => texts.map(|text| json!({ "plaintext": text, "input": text })).collect(),
                (Form::Base64 | Form::PolicyRule, _) => texts.collect::<String>().into(),
                (_, FieldKind::List) => texts.chain(last).collect(),
                (_, FieldKind::Text) => Vec::from_iter(texts).join(",").into(),
                _ => pairs(&mut { texts }).into(),
            };
        }
        body
    }
}

fn is_secret(place: &MountedEndpoint) -> bool {
    ["kv/", "kv2/", "cubbyhole/"].contains(&place.mount.as_str())
}

/// Returns the forms that are worth a trial. A text with a sample keeps it, because other rows depend on it.
fn forms(field: &Field, sample: Option<Value>, shape: Shape) -> &'static [Form] {
    use Form::*;
    let has_many = shape == Shape::ManyEntries;
    match field.kind {
        _ if !field.values.is_empty() => &[],
        _ if field.name == "*" => &[Name],
        _ if field.name == "batch_input" => &[BatchItem],
        FieldKind::Text if field.name == "policy" => &[PolicyRule],
        FieldKind::Text if sample == Some(json!("YQ==")) => &[Base64],
        FieldKind::Text if sample.is_some() || has_many || shape == Shape::LongNames => &[],
        FieldKind::List if has_many => &[Name, Block, Address, Number, Url, Oid, Arn],
        FieldKind::List if shape == Shape::LongNames => &[],
        FieldKind::Text | FieldKind::List | FieldKind::Map | FieldKind::Any => &[Name],
        FieldKind::Flag | FieldKind::Integer | FieldKind::Duration | FieldKind::Moment => &[],
    }
}

fn entry(field: &Field, form: Form, number: usize, padding: &str, length: usize) -> String {
    // A list that forbids must not match the request, and a pattern must be searched to its end.
    let is_denial = ["disallowed", "denied", "exclude"].iter().any(|word| field.name.contains(word));
    let (kind, glob) = (if is_denial { 'd' } else { 'e' }, if field.name.contains("glob") { "*" } else { "" });
    let name = |room: usize| format!("{glob}{}{kind}{number:06}.test", padding.repeat(length - room - glob.len() - 12));
    match form {
        Form::Name => name(0),
        Form::Block => format!("10.{}.{}.0/24", number / 256, number % 256),
        Form::Address => format!("10.0.{}.{}", number / 256, number % 256),
        Form::Number => (number + 1).to_string(),
        Form::Url => format!("https://{}", name(8)),
        Form::Oid => format!("1.3.6.1.4.1.7.{number}"),
        Form::Arn => format!("arn:aws:iam::123456789012:role/{}", name(31)),
        Form::Base64 => "QUFB".repeat(length / 4),
        Form::BatchItem => "QUFB".repeat(length / 12),
        Form::PolicyRule => format!("path {} {{ policy = \"read\" }}\n", json!(name(28))),
    }
}
