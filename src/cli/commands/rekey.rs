//! `operator rekey` and `operator rotate-keys` replace the unseal keys; each needs a quorum of the present ones. The
//! first uses the endpoints without a token, the second those with one. Otherwise they differ only in texts.

use http::Method;
use serde_json::{Map, Value, json};

use super::{key_share, optional_arg};
use crate::cli::context::Context;
use crate::cli::output::{self, Format, wrap_text};
use crate::cli::{Failure, Outcome, table, value};
use crate::client::{ApiRequest, Client};

#[derive(Debug, clap::Args)]
pub struct Rekey {
    /// Cancel the attempt. With -verify, drop only the new keys that were entered.
    #[arg(long)]
    cancel: bool,
    /// Begin an attempt. With -verify the old keys stay valid until the new ones have been entered once.
    #[arg(long)]
    init: bool,
    /// Number of new keys to create. The default is 5.
    #[arg(long, alias = "n", value_name = "int", value_parser = crate::cli::args::parse_integer)]
    key_shares: Option<i64>,
    /// Number of keys that are needed to unseal. The default is 3.
    #[arg(long, alias = "t", value_name = "int", value_parser = crate::cli::args::parse_integer)]
    key_threshold: Option<i64>,
    /// Nonce of the attempt or verification.
    #[arg(long, value_name = "string", default_value = "")]
    nonce: String,
    /// PGP keys to encrypt the new keys with: a file for each, in order, separated by commas.
    #[arg(long, value_name = "file,...", value_delimiter = ',')]
    pgp_keys: Vec<String>,
    /// Print the progress of the attempt.
    #[arg(long)]
    status: bool,
    /// Keys to replace: "barrier" or, with auto-unseal, "recovery".
    #[arg(long, value_name = "string", default_value = "barrier")]
    target: String,
    /// Apply the command to the verification instead of the attempt.
    #[arg(long)]
    verify: bool,
    /// Keep the PGP encrypted keys on the server.
    #[arg(long, help_heading = BACKUP)]
    backup: bool,
    /// Delete the encrypted keys that the server stores.
    #[arg(long, help_heading = BACKUP)]
    backup_delete: bool,
    /// Print the encrypted keys that the server stores.
    #[arg(long, help_heading = BACKUP)]
    backup_retrieve: bool,
    #[arg(value_name = "[KEY]")]
    args: Vec<String>,
}

/// The differences between the two commands.
pub struct RekeyVariant {
    command: &'static str,
    /// The endpoints for each target.
    barrier: &'static str,
    recovery: &'static str,
    backups: [&'static str; 2],
    init_method: Method,
    /// Names of the keys and of the operation, for messages.
    noun: &'static str,
    process: &'static str,
    doing: &'static str,
    reading: &'static str,
    nonce: &'static str,
    past_tense: &'static str,
    verified: &'static str,
    /// Names of the row with the progress: that of Vault's client, and that of earlier releases.
    progress_rows: &'static [&'static str],
    /// The names under which Vault's client prints a backup, each with its name in the API.
    backup_fields: &'static [(&'static str, &'static str)],
}

pub const REKEY: RekeyVariant = RekeyVariant {
    command: "rekey",
    barrier: "sys/rekey",
    recovery: "sys/rekey-recovery-key",
    backups: ["sys/rekey/backup", "sys/rekey/recovery-key-backup"],
    init_method: Method::PUT,
    noun: "rekey",
    process: "rekey",
    doing: "rekeying",
    reading: "rekey",
    nonce: "Rekey operation nonce",
    past_tense: "rekeyed with",
    progress_rows: &["Rekey Progress", "Progress"],
    backup_fields: &[("Keys", "keys"), ("KeysB64", "keys_base64"), ("Nonce", "nonce")],
    verified: "Rekey verification successful. The rekey operation is complete and the new keys are now active.",
};

pub const ROTATE: RekeyVariant = RekeyVariant {
    command: "rotate-keys",
    barrier: "sys/rotate/root",
    recovery: "sys/rotate/recovery",
    backups: ["sys/rotate/root/backup", "sys/rotate/recovery/backup"],
    init_method: Method::POST,
    noun: "rotation",
    process: "rotation",
    doing: "rotation",
    reading: "rotate",
    nonce: "rotation nonce",
    past_tense: "rotated to",
    progress_rows: &["Progress"],
    backup_fields: &[],
    verified: "Rotation verification successful. The rotation is complete and the new keys are now active.",
};

/// The state of one command.
struct RekeyCommand<'a> {
    context: &'a Context,
    client: Client,
    variant: &'static RekeyVariant,
    recovery: bool,
    args: Rekey,
}

pub async fn run(context: &Context, way: &'static RekeyVariant, args: Rekey) -> Outcome {
    let key = optional_arg(args.args.clone(), "0-1")?;
    let recovery = match args.target.trim().to_lowercase().as_str() {
        "barrier" => false,
        "recovery" | "hsm" => true,
        _ => return Err(Failure::local(format!("Unknown target: {}", args.target))),
    };
    let client = context.client().await?;
    let desk = RekeyCommand { context, client, variant: way, recovery, args };
    match &desk.args {
        Rekey { backup_delete: true, .. } => desk.delete_backup().await,
        Rekey { backup_retrieve: true, .. } => desk.retrieve_backup().await,
        Rekey { cancel: true, .. } => desk.cancel().await,
        Rekey { init: true, .. } => desk.init().await,
        Rekey { status: true, .. } => {
            let status = desk.status().await;
            let doing = format!("Error reading {} status", way.reading);
            desk.show_status(&status.map_err(|failure| failure.context(&doing))?)
        }
        _ => desk.submit_share(key).await,
    }
}

impl RekeyCommand<'_> {
    fn path(&self, what: &str) -> String {
        format!("{}/{what}", if self.recovery { self.variant.recovery } else { self.variant.barrier })
    }

    /// Returns `init` or `verify`, depending on the flags.
    fn phase(&self) -> &'static str {
        if self.args.verify { "verify" } else { "init" }
    }

    async fn send(&self, request: ApiRequest) -> Result<Map<String, Value>, Failure> {
        let answer = self.context.send(&self.client, request).await?;
        let mut body = answer.body.unwrap_or_default();
        let data = body["data"].take();
        Ok(if data.is_object() { data } else { body }.as_object().cloned().unwrap_or_default())
    }

    async fn status(&self) -> Result<Map<String, Value>, Failure> {
        self.send(ApiRequest::get(self.path(self.phase()))).await
    }

    async fn init(&self) -> Outcome {
        let args = &self.args;
        let pgp_keys = super::key_share::read_pgp_keys(self.context, &args.pgp_keys).await?;
        let mut body = json!({
            "secret_shares": args.key_shares.unwrap_or(super::key_share::DEFAULT_SHARES),
            "secret_threshold": args.key_threshold.unwrap_or(super::key_share::DEFAULT_THRESHOLD),
            "stored_shares": 0,
            "pgp_keys": pgp_keys,
            "backup": args.backup,
            "require_verification": args.verify,
        });
        if self.recovery && self.variant.command == ROTATE.command {
            body["await_receipt"] = json!(true);
        }
        let request = ApiRequest::new(self.variant.init_method.clone(), self.path("init")).body(body.clone());
        let begun = self.send(request).await;
        let begun = begun.map_err(|failure| failure.context(format!("Error initializing {}", self.variant.noun)))?;
        if self.context.format == Format::Table && !args.backup {
            let text = match (pgp_keys.is_some(), args.verify) {
                (true, _) => NOT_KEPT,
                (false, true) => LOST,
                (false, false) => NOT_VERIFIED,
            };
            output::print_error(&wrap_text(text, 0));
            if self.context.field().is_none() {
                output::print_line("");
            }
        }
        // The first recovery keys are created at once, since there are no present ones to ask for.
        if begun.get("complete").and_then(Value::as_bool) == Some(true) {
            let made = json!({ "n": body["secret_shares"], "t": body["secret_threshold"] });
            return self.show_keys(&made.as_object().cloned().unwrap_or_default(), &begun).await;
        }
        self.show_attempt(&begun)
    }

    async fn cancel(&self) -> Outcome {
        let done = self.send(ApiRequest::delete(self.path(self.phase()))).await;
        done.map_err(|failure| failure.context(format!("Error canceling {}", self.variant.noun)))?;
        output::print_line(&format!("Success! Canceled {} (if it was started)", self.variant.doing));
        Ok(0)
    }

    async fn delete_backup(&self) -> Outcome {
        let done = self.send(ApiRequest::delete(self.variant.backups[usize::from(self.recovery)])).await;
        done.map_err(|failure| failure.context("Error deleting backed up keys"))?;
        output::print_line("Success! Deleted backed up keys (if they existed)");
        Ok(0)
    }

    async fn retrieve_backup(&self) -> Outcome {
        let request = ApiRequest::get(self.variant.backups[usize::from(self.recovery)]);
        let kept = self.context.send_optional(&self.client, request).await;
        let doing = format!("Error retrieving {} backed up keys", self.variant.process);
        match kept.map_err(|failure| failure.context(&doing))? {
            Some(mut kept) => {
                if let Some(data) = &mut kept.data {
                    for (name, in_api) in self.variant.backup_fields {
                        let value = data.get(*in_api).cloned().unwrap_or_default();
                        data.insert(name.to_string(), value);
                    }
                }
                output::print_secret(self.context, &kept)
            }
            None => Err(Failure::server("Backed up keys not found")),
        }
    }

    async fn submit_share(&self, key: Option<String>) -> Outcome {
        let (way, context) = (self.variant, self.context);
        let status = self.status().await;
        let status = status.map_err(|failure| failure.context(format!("Error getting {} status", way.noun)))?;
        if status.get("started").and_then(Value::as_bool) != Some(true) {
            let text = format!(
                "No {} is in progress. Start a {} process by running \"{} operator {} -init\".",
                way.noun, way.process, context.brand.program, way.command
            );
            return Err(Failure::local(wrap_text(&text, 0)));
        }
        let (key, nonce) =
            key_share::read_share_and_nonce(context, key.as_deref(), &self.args.nonce, &status, way.nonce)?;
        let to = if self.args.verify { "verify" } else { "update" };
        let mut body = json!({ "key": key, "nonce": nonce });
        if !self.args.verify {
            body["await_receipt"] = json!(true);
        }
        let given = self.send(ApiRequest::put(self.path(to), body)).await;
        let given = given.map_err(|failure| failure.context("Error posting unseal key"))?;
        match given.get("complete").and_then(Value::as_bool) {
            Some(true) if self.args.verify => {
                if context.format != Format::Table {
                    return output::print_structured(context, &given);
                }
                print_warnings(&given);
                output::print_line(&wrap_text(way.verified, 0));
                Ok(0)
            }
            Some(true) => self.show_keys(&status, &given).await,
            _ => self.show_status(&given),
        }
    }

    /// Makes the printed keys valid, if the server waits for that.
    async fn send_receipt(&self, made: &Map<String, Value>) -> Outcome {
        let Some(receipt) = made.get("receipt") else { return Ok(0) };
        if output::is_cut_short() {
            return Err(Failure::local("The new keys could not be printed, so the old ones stay valid."));
        }
        let done = self.send(ApiRequest::put(self.path("update"), json!({ "receipt": receipt }))).await;
        print_warnings(&done.map_err(|failure| failure.context("The new keys may be invalid: keep the old ones too"))?);
        Ok(0)
    }

    /// Prints the new keys first, because the server does not show them again, even if a later step fails.
    async fn show_keys(&self, status: &Map<String, Value>, made: &Map<String, Value>) -> Outcome {
        let verify = made.get("verification_required").and_then(Value::as_bool) == Some(true);
        if !verify && !made.contains_key("receipt") {
            output::fall_back_to_stderr();
        }
        if self.context.format != Format::Table {
            let mut shown = fill_missing_fields(made, &DONE);
            for extra in ["verification_nonce", "warnings"] {
                if let Some(value) = made.get(extra).filter(|value| value.as_str() != Some("")) {
                    shown.insert(extra.into(), value.clone());
                }
            }
            output::print_structured(self.context, &shown)?;
            return self.send_receipt(made).await;
        }
        let list = |name: &str| made.get(name).and_then(Value::as_array).cloned().unwrap_or_default();
        let (keys, fingerprints) = (list("keys_base64"), list("pgp_fingerprints"));
        let line = |(at, key): (usize, &Value)| {
            let (number, key) = (at + 1, value::format_like_go(key));
            match fingerprints.get(at) {
                Some(of) => format!("Key {number} fingerprint: {}; value: {key}", value::format_like_go(of)),
                None => format!("Key {number}: {key}"),
            }
        };
        let lines: Vec<String> = keys.iter().enumerate().map(line).collect();
        let nonce = made.get("nonce").map(value::format_like_go).unwrap_or_default();
        output::print_line(&format!("\n{}\n\nOperation nonce: {nonce}\n", lines.join("\n")));
        self.send_receipt(made).await?;
        if made.get("backup").and_then(Value::as_bool) == Some(true) {
            let (program, command) = (&self.context.brand.program, self.variant.command);
            let text = format!(
                "The server keeps the encrypted keys until \"{program} operator {command} -backup-delete\"; \
                 -backup-retrieve shows them."
            );
            output::print_line(&format!("{}\n", wrap_text(&text, 0)));
        }
        let text = |name: &str| status.get(name).map(value::format_like_go).unwrap_or_default();
        let (shares, threshold) = (text("n"), text("t"));
        let needed = match self.recovery {
            true => format!(
                "Please securely distribute the key shares printed above. They unseal nothing: {threshold} of them make a \
                 root token, lift an emergency seal, and change how Vault is sealed."
            ),
            false => format!(
                "Please securely distribute the key shares printed above. When Vault is re-sealed, restarted, or stopped, \
                 you must supply at least {threshold} of these keys to unseal it before it can start servicing requests."
            ),
        };
        let kind = if self.recovery { "recovery" } else { "unseal" };
        print_warnings(made);
        if !verify {
            let made = self.variant.past_tense;
            let text = format!("Vault {kind} keys {made} {shares} key shares and a key threshold of {threshold}.");
            output::print_line(&wrap_text(&format!("{text} {needed}"), 0));
            return Ok(0);
        }
        let text = format!(
            "Vault has created a new {kind} key, split into {shares} key shares and a key threshold of {threshold}. These will \
             not be active until after verification is complete."
        );
        output::print_line(&format!("{}\n\n", wrap_text(&format!("{text} {needed}"), 0)));
        let text = format!(
            "Again, these key shares are _not_ valid until verification is performed. Do not lose or discard your current key \
             shares until after verification is complete or you will be unable to unseal Vault. If you cancel the {} process \
             or seal Vault before verification is complete the new shares will be discarded and the current shares will remain \
             valid.",
            self.variant.noun
        );
        output::print_error(&wrap_text(&text, 0));
        output::print_error("The current verification status, including initial nonce, is shown below.");
        let verification = self.send(ApiRequest::get(self.path("verify"))).await;
        let doing = format!("Error reading {} status", self.variant.reading);
        output::print_line("");
        self.show_verification(&verification.map_err(|failure| failure.context(&doing))?)
    }

    fn show_status(&self, status: &Map<String, Value>) -> Outcome {
        if self.args.verify { self.show_verification(status) } else { self.show_attempt(status) }
    }

    /// Prints one field, or all fields in another format than the table, if the flags say so.
    fn show_structured(&self, status: &Map<String, Value>) -> Option<Outcome> {
        match self.context.field() {
            Some(name) => Some(output::print_field(self.context, status.get(name).cloned(), name, "answer")),
            None if self.context.format != Format::Table => Some(output::print_structured(self.context, status)),
            None => None,
        }
    }

    fn show_attempt(&self, status: &Map<String, Value>) -> Outcome {
        let status = fill_missing_fields(status, &ATTEMPT);
        if let Some(shown) = self.show_structured(&status) {
            return shown;
        }
        let text = |name: &str| value::format_like_go(&status[name]);
        let mut lines = vec![make_row("Nonce", text("nonce")), make_row("Started", text("started"))];
        if status["started"] == true {
            let progress = format!("{}/{}", text("progress"), text("required"));
            lines.extend(self.variant.progress_rows.iter().map(|name| make_row(name, progress.clone())));
            lines.extend([
                make_row("New Shares", text("n")),
                make_row("New Threshold", text("t")),
                make_row("Verification Required", text("verification_required")),
            ]);
            if !text("verification_nonce").is_empty() {
                lines.push(make_row("Verification Nonce", text("verification_nonce")));
            }
            if status["pgp_fingerprints"].as_array().is_some_and(|of| !of.is_empty()) {
                lines.push(make_row("PGP Fingerprints", text("pgp_fingerprints")));
                lines.push(make_row("Backup", text("backup")));
            }
        }
        output::print_line(&table::format_table(&TITLES, &lines));
        Ok(0)
    }

    fn show_verification(&self, status: &Map<String, Value>) -> Outcome {
        let status = fill_missing_fields(status, &VERIFICATION);
        if let Some(shown) = self.show_structured(&status) {
            return shown;
        }
        let text = |name: &str| value::format_like_go(&status[name]);
        output::print_line(&table::format_table(
            &TITLES,
            &[
                make_row("Started", text("started")),
                make_row("New Shares", text("n")),
                make_row("New Threshold", text("t")),
                make_row("Verification Nonce", text("nonce")),
                make_row("Verification Progress", format!("{}/{}", text("progress"), text("t"))),
            ],
        ));
        Ok(0)
    }
}

fn make_row(name: &str, value: String) -> Vec<String> {
    vec![name.to_string(), value]
}

/// Returns the fields that are always shown, in this order. Fields that the server left out are empty.
fn fill_missing_fields(status: &Map<String, Value>, fields: &[(&str, EmptyValue)]) -> Map<String, Value> {
    let of = |(name, empty): &(&str, EmptyValue)| {
        let none = match empty {
            EmptyValue::Text => json!(""),
            EmptyValue::Flag => json!(false),
            EmptyValue::Number => json!(0),
            EmptyValue::Nothing => Value::Null,
        };
        (name.to_string(), status.get(*name).cloned().unwrap_or(none))
    };
    fields.iter().map(of).collect()
}

/// The text for a field that the server left out.
enum EmptyValue {
    Text,
    Flag,
    Number,
    Nothing,
}

const ATTEMPT: [(&str, EmptyValue); 10] = [
    ("nonce", EmptyValue::Text),
    ("started", EmptyValue::Flag),
    ("t", EmptyValue::Number),
    ("n", EmptyValue::Number),
    ("progress", EmptyValue::Number),
    ("required", EmptyValue::Number),
    ("pgp_fingerprints", EmptyValue::Nothing),
    ("backup", EmptyValue::Flag),
    ("verification_required", EmptyValue::Flag),
    ("verification_nonce", EmptyValue::Text),
];
const VERIFICATION: [(&str, EmptyValue); 5] = [
    ("nonce", EmptyValue::Text),
    ("started", EmptyValue::Flag),
    ("t", EmptyValue::Number),
    ("n", EmptyValue::Number),
    ("progress", EmptyValue::Number),
];
const DONE: [(&str, EmptyValue); 7] = [
    ("nonce", EmptyValue::Text),
    ("complete", EmptyValue::Flag),
    ("keys", EmptyValue::Nothing),
    ("keys_base64", EmptyValue::Nothing),
    ("pgp_fingerprints", EmptyValue::Nothing),
    ("backup", EmptyValue::Flag),
    ("verification_required", EmptyValue::Flag),
];

const TITLES: [&str; 2] = ["Key", "Value"];

const NOT_KEPT: &str = "WARNING! The server does not store the encrypted keys: if they are lost after they are returned, \
                        there is no recovery. To have the server store them, cancel this operation and begin it again with \
                        -backup.";
const NOT_VERIFIED: &str = "WARNING! If you lose the keys after they are returned, there is no recovery. Have them verified \
                            before they hold: cancel this operation and begin it with -verify.";
const LOST: &str = "WARNING! If you lose the keys after they are returned and verified, there is no recovery.";
const BACKUP: &str = "Backup Options";

fn print_warnings(answer: &Map<String, Value>) {
    for warning in answer.get("warnings").and_then(Value::as_array).into_iter().flatten() {
        output::print_error(&wrap_text(&format!("WARNING! {}", value::format_like_go(warning)), 0));
    }
}
