//! `operator rekey` and `operator rotate-keys` replace the unseal keys; each needs a quorum of the present ones. The
//! first uses the endpoints without a token, the second those with one. Otherwise they differ only in texts.

use http::Method;
use serde_json::{Map, Value, json};

use super::{at_most_one, operator, key_share};
use crate::cli::context::Context;
use crate::cli::output::{self, Format, wrap};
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
    #[arg(long, alias = "n", value_name = "int", value_parser = crate::cli::args::integer)]
    key_shares: Option<i64>,
    /// Number of keys that are needed to unseal. The default is 3.
    #[arg(long, alias = "t", value_name = "int", value_parser = crate::cli::args::integer)]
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
pub struct Way {
    command: &'static str,
    /// The endpoints for each target.
    barrier: &'static str,
    recovery: &'static str,
    backups: [&'static str; 2],
    begins_with: Method,
    /// Names of the keys and of the operation, for messages.
    noun: &'static str,
    process: &'static str,
    doing: &'static str,
    reading: &'static str,
    nonce: &'static str,
    made: &'static str,
    verified: &'static str,
}

pub const REKEY: Way = Way {
    command: "rekey",
    barrier: "sys/rekey",
    recovery: "sys/rekey-recovery-key",
    backups: ["sys/rekey/backup", "sys/rekey/recovery-key-backup"],
    begins_with: Method::PUT,
    noun: "rekey",
    process: "rekey",
    doing: "rekeying",
    reading: "rekey",
    nonce: "Rekey operation nonce",
    made: "rekeyed",
    verified: "Rekey verification successful. The rekey operation is complete and the new keys are now active.",
};

pub const ROTATE: Way = Way {
    command: "rotate-keys",
    barrier: "sys/rotate/root",
    recovery: "sys/rotate/recovery",
    backups: ["sys/rotate/root/backup", "sys/rotate/recovery/backup"],
    begins_with: Method::POST,
    noun: "rotation",
    process: "rotation",
    doing: "rotation",
    reading: "rotate",
    nonce: "rotation nonce",
    made: "rotated",
    verified: "Rotation verification successful. The rotation is complete and the new keys are now active.",
};

/// The state of one command.
struct Desk<'a> {
    context: &'a Context,
    client: Client,
    way: &'static Way,
    recovery: bool,
    args: Rekey,
}

pub async fn run(context: &Context, way: &'static Way, args: Rekey) -> Outcome {
    let key = at_most_one(args.args.clone(), "0-1")?;
    let recovery = match args.target.trim().to_lowercase().as_str() {
        "barrier" => false,
        "recovery" | "hsm" => true,
        _ => return Err(Failure::local(format!("Unknown target: {}", args.target))),
    };
    let client = context.client().await?;
    let desk = Desk { context, client, way, recovery, args };
    match &desk.args {
        Rekey { backup_delete: true, .. } => desk.delete_backup().await,
        Rekey { backup_retrieve: true, .. } => desk.retrieve_backup().await,
        Rekey { cancel: true, .. } => desk.cancel().await,
        Rekey { init: true, .. } => desk.init().await,
        Rekey { status: true, .. } => {
            let status = desk.status().await;
            let doing = format!("Error reading {} status", way.reading);
            desk.show(&status.map_err(|failure| failure.context(&doing))?)
        }
        _ => desk.provide(key).await,
    }
}

impl Desk<'_> {
    fn path(&self, what: &str) -> String {
        format!("{}/{what}", if self.recovery { self.way.recovery } else { self.way.barrier })
    }

    /// Returns `init` or `verify`, depending on the flags.
    fn of(&self) -> &'static str {
        if self.args.verify { "verify" } else { "init" }
    }

    async fn ask(&self, request: ApiRequest) -> Result<Map<String, Value>, Failure> {
        let answer = self.context.send(&self.client, request).await?;
        let mut body = answer.body.unwrap_or_default();
        let data = body["data"].take();
        Ok(if data.is_object() { data } else { body }.as_object().cloned().unwrap_or_default())
    }

    async fn status(&self) -> Result<Map<String, Value>, Failure> {
        self.ask(ApiRequest::get(self.path(self.of()))).await
    }

    async fn init(&self) -> Outcome {
        let args = &self.args;
        let pgp_keys = operator::pgp_keys(self.context, &args.pgp_keys).await?;
        let body = json!({
            "secret_shares": args.key_shares.unwrap_or(operator::DEFAULT_SHARES),
            "secret_threshold": args.key_threshold.unwrap_or(operator::DEFAULT_THRESHOLD),
            "stored_shares": 0,
            "pgp_keys": pgp_keys,
            "backup": args.backup,
            "require_verification": args.verify,
        });
        let request = ApiRequest::new(self.way.begins_with.clone(), self.path("init")).body(body.clone());
        let begun = self.ask(request).await;
        let begun = begun.map_err(|failure| failure.context(format!("Error initializing {}", self.way.noun)))?;
        if self.context.format == Format::Table && !args.backup {
            let text = match (pgp_keys.is_some(), args.verify) {
                (true, _) => NOT_KEPT,
                (false, true) => LOST,
                (false, false) => NOT_VERIFIED,
            };
            output::err(&wrap(text, 0));
            output::out("");
        }
        // The first recovery keys are created at once, since there are no present ones to ask for.
        if begun.get("complete").and_then(Value::as_bool) == Some(true) {
            let made = json!({ "n": body["secret_shares"], "t": body["secret_threshold"] });
            return self.show_keys(&made.as_object().cloned().unwrap_or_default(), &begun).await;
        }
        self.show_attempt(&begun)
    }

    async fn cancel(&self) -> Outcome {
        let done = self.ask(ApiRequest::delete(self.path(self.of()))).await;
        done.map_err(|failure| failure.context(format!("Error canceling {}", self.way.noun)))?;
        output::out(&format!("Success! Canceled {} (if it was started)", self.way.doing));
        Ok(0)
    }

    async fn delete_backup(&self) -> Outcome {
        let done = self.ask(ApiRequest::delete(self.way.backups[usize::from(self.recovery)])).await;
        done.map_err(|failure| failure.context("Error deleting backed up keys"))?;
        output::out("Success! Deleted backed up keys (if they existed)");
        Ok(0)
    }

    async fn retrieve_backup(&self) -> Outcome {
        let request = ApiRequest::get(self.way.backups[usize::from(self.recovery)]);
        let kept = self.context.logical(&self.client, request).await;
        let doing = format!("Error retrieving {} backed up keys", self.way.process);
        match kept.map_err(|failure| failure.context(&doing))? {
            Some(kept) => output::secret(self.context, &kept),
            None => Err(Failure::server("Backed up keys not found")),
        }
    }

    async fn provide(&self, key: Option<String>) -> Outcome {
        let (way, context) = (self.way, self.context);
        let status = self.status().await;
        let status = status.map_err(|failure| failure.context(format!("Error getting {} status", way.noun)))?;
        if status.get("started").and_then(Value::as_bool) != Some(true) {
            let text = format!(
                "No {} is in progress. Start a {} process by running \"{} operator {} -init\".",
                way.noun, way.process, context.brand.program, way.command
            );
            return Err(Failure::local(wrap(&text, 0)));
        }
        let (key, nonce) = key_share::given(context, key.as_deref(), &self.args.nonce, &status, way.nonce)?;
        let to = if self.args.verify { "verify" } else { "update" };
        let given = self.ask(ApiRequest::put(self.path(to), json!({ "key": key, "nonce": nonce }))).await;
        let given = given.map_err(|failure| failure.context("Error posting unseal key"))?;
        match given.get("complete").and_then(Value::as_bool) {
            Some(true) if self.args.verify => {
                if context.format != Format::Table {
                    return output::structured(context, &given);
                }
                print_warnings(&given);
                output::out(&wrap(way.verified, 0));
                Ok(0)
            }
            Some(true) => self.show_keys(&status, &given).await,
            _ => self.show(&given),
        }
    }

    /// Prints the new keys first, because the server does not show them again, even if a later step fails.
    async fn show_keys(&self, status: &Map<String, Value>, made: &Map<String, Value>) -> Outcome {
        let verify = made.get("verification_required").and_then(Value::as_bool) == Some(true);
        if self.context.format != Format::Table {
            let mut shown = filled(made, &DONE);
            for extra in ["verification_nonce", "warnings"] {
                if let Some(value) = made.get(extra).filter(|value| value.as_str() != Some("")) {
                    shown.insert(extra.into(), value.clone());
                }
            }
            return output::structured(self.context, &shown);
        }
        let list = |name: &str| made.get(name).and_then(Value::as_array).cloned().unwrap_or_default();
        let (keys, fingerprints) = (list("keys_base64"), list("pgp_fingerprints"));
        let line = |(at, key): (usize, &Value)| {
            let (number, key) = (at + 1, value::go_text(key));
            match fingerprints.get(at) {
                Some(of) => format!("Key {number} fingerprint: {}; value: {key}", value::go_text(of)),
                None => format!("Key {number}: {key}"),
            }
        };
        let lines: Vec<String> = keys.iter().enumerate().map(line).collect();
        let nonce = made.get("nonce").map(value::go_text).unwrap_or_default();
        output::out(&format!("\n{}\n\nOperation nonce: {nonce}\n", lines.join("\n")));
        if made.get("backup").and_then(Value::as_bool) == Some(true) {
            let (program, command) = (&self.context.brand.program, self.way.command);
            let text = format!(
                "The server keeps the encrypted keys until \"{program} operator {command} -backup-delete\"; \
                 -backup-retrieve shows them."
            );
            output::out(&format!("{}\n", wrap(&text, 0)));
        }
        let text = |name: &str| status.get(name).map(value::go_text).unwrap_or_default();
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
            let made = self.way.made;
            let text = format!("Vault {kind} keys {made} to {shares} key shares and a key threshold of {threshold}.");
            output::out(&wrap(&format!("{text} {needed}"), 0));
            return Ok(0);
        }
        let text = format!(
            "Vault has created a new {kind} key, split into {shares} key shares and a key threshold of {threshold}. These will \
             not be active until after verification is complete."
        );
        output::out(&format!("{}\n\n", wrap(&format!("{text} {needed}"), 0)));
        let text = format!(
            "Again, these key shares are _not_ valid until verification is performed. Do not lose or discard your current key \
             shares until after verification is complete or you will be unable to unseal Vault. If you cancel the {} process \
             or seal Vault before verification is complete the new shares will be discarded and the current shares will remain \
             valid.",
            self.way.noun
        );
        output::err(&wrap(&text, 0));
        output::err("The current verification status, including initial nonce, is shown below.");
        let verification = self.ask(ApiRequest::get(self.path("verify"))).await;
        let doing = format!("Error reading {} status", self.way.reading);
        output::out("");
        self.show_verification(&verification.map_err(|failure| failure.context(&doing))?)
    }

    fn show(&self, status: &Map<String, Value>) -> Outcome {
        if self.args.verify { self.show_verification(status) } else { self.show_attempt(status) }
    }

    /// Prints one field, or all fields in another format than the table, if the flags say so.
    fn show_for_programs(&self, status: &Map<String, Value>) -> Option<Outcome> {
        match self.context.field() {
            Some(name) => Some(output::field(self.context, status.get(name).cloned(), name, "answer")),
            None if self.context.format != Format::Table => Some(output::structured(self.context, status)),
            None => None,
        }
    }

    fn show_attempt(&self, status: &Map<String, Value>) -> Outcome {
        let status = filled(status, &ATTEMPT);
        if let Some(shown) = self.show_for_programs(&status) {
            return shown;
        }
        let text = |name: &str| value::go_text(&status[name]);
        let mut lines = vec![line("Nonce", text("nonce")), line("Started", text("started"))];
        if status["started"] == true {
            lines.extend([
                line("Progress", format!("{}/{}", text("progress"), text("required"))),
                line("New Shares", text("n")),
                line("New Threshold", text("t")),
                line("Verification Required", text("verification_required")),
            ]);
            if !text("verification_nonce").is_empty() {
                lines.push(line("Verification Nonce", text("verification_nonce")));
            }
            if status["pgp_fingerprints"].as_array().is_some_and(|of| !of.is_empty()) {
                lines.push(line("PGP Fingerprints", text("pgp_fingerprints")));
                lines.push(line("Backup", text("backup")));
            }
        }
        output::out(&table::table(&TITLES, &lines));
        Ok(0)
    }

    fn show_verification(&self, status: &Map<String, Value>) -> Outcome {
        let status = filled(status, &VERIFICATION);
        if let Some(shown) = self.show_for_programs(&status) {
            return shown;
        }
        let text = |name: &str| value::go_text(&status[name]);
        output::out(&table::table(
            &TITLES,
            &[
                line("Started", text("started")),
                line("New Shares", text("n")),
                line("New Threshold", text("t")),
                line("Verification Nonce", text("nonce")),
                line("Verification Progress", format!("{}/{}", text("progress"), text("t"))),
            ],
        ));
        Ok(0)
    }
}

fn line(name: &str, value: String) -> Vec<String> {
    vec![name.to_string(), value]
}

/// Returns the fields that are always shown, in this order. Fields that the server left out are empty.
fn filled(status: &Map<String, Value>, fields: &[(&str, Empty)]) -> Map<String, Value> {
    let of = |(name, empty): &(&str, Empty)| {
        let none = match empty {
            Empty::Text => json!(""),
            Empty::Flag => json!(false),
            Empty::Number => json!(0),
            Empty::Nothing => Value::Null,
        };
        (name.to_string(), status.get(*name).cloned().unwrap_or(none))
    };
    fields.iter().map(of).collect()
}

/// The text for a field that the server left out.
enum Empty {
    Text,
    Flag,
    Number,
    Nothing,
}

const ATTEMPT: [(&str, Empty); 10] = [
    ("nonce", Empty::Text),
    ("started", Empty::Flag),
    ("t", Empty::Number),
    ("n", Empty::Number),
    ("progress", Empty::Number),
    ("required", Empty::Number),
    ("pgp_fingerprints", Empty::Nothing),
    ("backup", Empty::Flag),
    ("verification_required", Empty::Flag),
    ("verification_nonce", Empty::Text),
];
const VERIFICATION: [(&str, Empty); 5] = [
    ("nonce", Empty::Text),
    ("started", Empty::Flag),
    ("t", Empty::Number),
    ("n", Empty::Number),
    ("progress", Empty::Number),
];
const DONE: [(&str, Empty); 7] = [
    ("nonce", Empty::Text),
    ("complete", Empty::Flag),
    ("keys", Empty::Nothing),
    ("keys_base64", Empty::Nothing),
    ("pgp_fingerprints", Empty::Nothing),
    ("backup", Empty::Flag),
    ("verification_required", Empty::Flag),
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
        output::err(&wrap(&format!("WARNING! {}", value::go_text(warning)), 0));
    }
}
