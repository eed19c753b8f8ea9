//! `operator generate-root`: a new root token, or an operation token for a DR secondary, from a quorum of unseal keys.

use std::path::PathBuf;

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, STANDARD_NO_PAD};
use serde_json::{Map, Value, json};

use super::{key_share, optional_arg};
use crate::cli::context::{Context, to_failure};
use crate::cli::output::{self, Format, wrap_text};
use crate::cli::{Failure, Outcome, table};
use crate::client::{ApiRequest, Client};
use crate::server::{environment_variables, local_access};
use holdfast_node::unseal::local_access::decrypt_token;

#[derive(Debug, clap::Args)]
pub struct GenerateRoot {
    /// Cancel the attempt. Needs the attempt's one-time password (-otp) or a token with sudo.
    #[arg(long)]
    cancel: bool,
    /// In a cluster without recovery keys: create the token with the data directory and the seal of this server
    /// configuration. May be given several times.
    #[arg(long, value_name = "string")]
    config: Vec<PathBuf>,
    /// Decode this encoded token with -otp; "-" reads it from standard input.
    #[arg(long, value_name = "string")]
    decode: Option<String>,
    /// Create an operation token on a disaster recovery secondary, from the keys of its primary.
    #[arg(long)]
    dr_token: bool,
    /// Print a one-time password for -init.
    #[arg(long)]
    generate_otp: bool,
    /// Begin an attempt.
    #[arg(long)]
    init: bool,
    /// Nonce of the attempt, as printed by -init.
    #[arg(long, value_name = "string", default_value = "")]
    nonce: String,
    /// One-time password for -init, -decode or -cancel.
    #[arg(long, value_name = "string", default_value = "")]
    otp: String,
    /// PGP key to encrypt the token with, instead of a one-time password.
    #[arg(long, value_name = "file")]
    pgp_key: Option<String>,
    /// Print the progress of the attempt.
    #[arg(long)]
    status: bool,
    #[arg(value_name = "[KEY]")]
    args: Vec<String>,
}

pub async fn run(context: &Context, args: GenerateRoot) -> Outcome {
    let key = optional_arg(args.args.clone(), "0-1")?;
    if !args.config.is_empty() {
        return create_local_token(context, &args).await;
    }
    if let Some(encoded) = &args.decode {
        return print_decoded_token(context, encoded, &args.otp);
    }
    let attempt = RootGeneration { context, client: context.client().await?, is_for_secondary: args.dr_token };
    if args.generate_otp {
        let status = attempt.status().await?;
        let length = status["otp_length"].as_u64().and_then(|length| usize::try_from(length).ok());
        let otp = context.runtime.entropy.base62(length.filter(|length| *length > 0).unwrap_or(OTP_LENGTH));
        return output::print_field(context, Some(otp.into()), "otp", "answer");
    }
    if args.cancel {
        // A password in a URL is useless once the attempt is cancelled.
        let request = |path: String| match args.otp.as_str() {
            "" => ApiRequest::delete(path),
            otp => ApiRequest::delete(path).query("otp", otp),
        };
        let done = attempt.send("attempt", request).await;
        done.map_err(|failure| failure.context("Error canceling root token generation"))?;
        output::print_line("Success! Root token generation canceled (if it was started)");
        return Ok(0);
    }
    if args.init {
        return init(&attempt, &args).await;
    }
    if args.status {
        let status = attempt.status().await?;
        return print_status(context, &status);
    }
    submit_share(&attempt, key, args.nonce).await
}

/// Creates and prints a token in a cluster without recovery keys.
async fn create_local_token(context: &Context, args: &GenerateRoot) -> Outcome {
    let has_step = args.cancel || args.generate_otp || args.init || args.status || args.decode.is_some();
    if has_step || args.pgp_key.is_some() || !args.otp.is_empty() || !args.nonce.is_empty() || !args.args.is_empty() {
        return Err(Failure::local("-config creates the token in one step: combine it only with -dr-token"));
    }
    let path = match args.dr_token {
        true => "sys/replication/dr/secondary/generate-operation-token/local",
        false => "sys/generate-root/local",
    };
    let client = context.client().await?;
    let failed = |failure: Failure| failure.context("Error generating the token");
    let answer = context.send(&client, ApiRequest::get(path).anonymous()).await.map_err(failed)?;
    let challenge = serde_json::from_value(answer.body.unwrap_or_default()["data"].clone())
        .map_err(|error| failed(Failure::server(format!("the response is no challenge: {error}"))))?;
    let signed = local_access::answer_challenge(&context.runtime, &args.config, environment_variables(), &challenge);
    let (proof, seal_key) = signed.await.map_err(|error| failed(Failure::local(error)))?;
    let request = ApiRequest::put(path, json!(proof)).anonymous().without_retries();
    let body = context.send(&client, request).await.map_err(failed)?.body.unwrap_or_default();
    let token = body["data"]["encrypted_token"].as_str().and_then(|encrypted| decrypt_token(&seal_key, encrypted));
    let token = token.ok_or_else(|| failed(Failure::server("the response has no token for this seal")))?;
    output::fall_back_to_stderr();
    print_token(context, token.danger_expose_text())
}

/// The server's attempt to create a token.
struct RootGeneration<'a> {
    context: &'a Context,
    client: Client,
    is_for_secondary: bool,
}

impl RootGeneration<'_> {
    /// For a root token, uses the endpoints without a token, or those with a token if the others are disabled.
    async fn send(
        &self,
        endpoint: &str,
        request: impl Fn(String) -> ApiRequest,
    ) -> Result<Map<String, Value>, Failure> {
        let send = |family: &str| self.context.try_send(&self.client, request(format!("sys/{family}/{endpoint}")));
        let answer = match self.is_for_secondary {
            true => send("replication/dr/secondary/generate-operation-token").await?,
            false => match send("generate-root").await? {
                Err(error) if matches!(error.status(), Some(404 | 405)) => send("generate-root-token").await?,
                answer => answer,
            },
        };
        let mut body = answer.map_err(to_failure)?.body.unwrap_or_default();
        let data = body["data"].take();
        Ok(if data.is_object() { data } else { body }.as_object().cloned().unwrap_or_default())
    }

    async fn status(&self) -> Result<Map<String, Value>, Failure> {
        let status = self.send("attempt", ApiRequest::get).await;
        status.map_err(|failure| failure.context("Error getting root generation status"))
    }
}

async fn init(attempt: &RootGeneration<'_>, args: &GenerateRoot) -> Outcome {
    let context = attempt.context;
    if args.pgp_key.is_some() && !args.otp.is_empty() {
        return Err(Failure::local("Error initializing: cannot specify both -otp and -pgp-key"));
    }
    let pgp_key = match &args.pgp_key {
        Some(file) => {
            super::key_share::read_pgp_keys(context, std::slice::from_ref(file)).await?.unwrap_or_default().concat()
        }
        None => String::new(),
    };
    let body = json!({ "otp": args.otp, "pgp_key": pgp_key });
    let begun = attempt.send("attempt", |path| ApiRequest::put(path, body.clone())).await;
    let begun = begun.map_err(|failure| failure.context("Error initializing root generation"))?;
    if context.format == Format::Table && args.otp.is_empty() && pgp_key.is_empty() {
        let notice = "A One-Time-Password has been generated for you and is shown in the OTP field. You will need this value to \
                    decode the resulting root token, so keep it safe.";
        output::print_error(&wrap_text(notice, 0));
    }
    print_status(context, &begun)
}

async fn submit_share(attempt: &RootGeneration<'_>, key: Option<String>, mut nonce: String) -> Outcome {
    let context = attempt.context;
    let status = attempt.status().await?;
    if status.get("started").and_then(Value::as_bool) != Some(true) {
        let begin = format!(
            "No root generation is in progress. Start a root generation by running \"{} operator generate-root {}-init\".",
            context.brand.program,
            if attempt.is_for_secondary { "-dr-token " } else { "" }
        );
        let length = format!(
            "If starting root generation using the OTP method and generating your own OTP, the length of the OTP string needs \
             to be {} characters in length.",
            status.get("otp_length").and_then(Value::as_u64).unwrap_or_default()
        );
        return Err(Failure::local(format!("{}\n{}", wrap_text(&begin, 0), wrap_text(&length, 0))));
    }
    // Runbooks for disaster recovery give the keys without a nonce.
    if attempt.is_for_secondary && nonce.is_empty() {
        nonce = status.get("nonce").and_then(Value::as_str).unwrap_or_default().into();
    }
    let (key, nonce) = key_share::read_share_and_nonce(context, key.as_deref(), &nonce, &status, "Operation nonce")?;
    let body = json!({ "key": key, "nonce": nonce });
    let status = attempt.send("update", |path| ApiRequest::put(path, body.clone())).await;
    let status = status.map_err(|failure| failure.context("Error posting unseal key"))?;
    print_status(context, &status)
}

fn print_decoded_token(context: &Context, encoded: &str, otp: &str) -> Outcome {
    let encoded = match encoded {
        "-" => {
            let text = key_share::read_stdin()?.trim().to_string();
            if text.is_empty() {
                return Err(Failure::local("Missing encoded value. When using -decode, pass the value to decode"));
            }
            text
        }
        text => text.to_string(),
    };
    if otp.is_empty() {
        return Err(Failure::local("Missing otp: use -otp to supply it"));
    }
    let token = decode_token(&encoded, otp);
    let token = token.map_err(|reason| Failure::local(format!("Error decoding root token: {reason}")))?;
    print_token(context, &token)
}

fn print_token(context: &Context, token: &str) -> Outcome {
    if context.format != Format::Table {
        return output::print_structured(context, &json!({ "token": token }));
    }
    output::print_field(context, Some(token.into()), "token", "answer")
}

/// Decodes a token: base64 of the token XORed with the one-time password.
fn decode_token(encoded: &str, otp: &str) -> Result<String, String> {
    let bytes = STANDARD_NO_PAD.decode(encoded).or_else(|_| STANDARD.decode(encoded));
    let bytes = bytes.map_err(|error| format!("error decoding base64'd token: {error}"))?;
    if bytes.len() != otp.len() {
        return Err(format!(
            "error xoring token: length of byte slices is not equivalent: {} != {}",
            bytes.len(),
            otp.len()
        ));
    }
    let token = bytes.iter().zip(otp.bytes()).map(|(a, b)| a ^ b).collect();
    String::from_utf8(token).map_err(|_| "the one-time password does not belong to this token".to_string())
}

/// Prints the attempt; fields that the server left out are empty.
fn print_status(context: &Context, status: &Map<String, Value>) -> Outcome {
    let none = json!({
        "nonce": "",
        "started": false,
        "progress": 0,
        "required": 0,
        "complete": false,
        "encoded_token": "",
        "encoded_root_token": "",
        "pgp_fingerprint": "",
        "otp": "",
        "otp_length": 0,
    });
    let of = |(key, none): (&String, &Value)| (key.clone(), status.get(key).unwrap_or(none).clone());
    let status: Map<String, Value> = none.as_object().into_iter().flatten().map(of).collect();
    if ["otp", "encoded_token", "encoded_root_token"].iter().any(|key| status[*key] != "") {
        output::fall_back_to_stderr();
    }
    if let Some(name) = context.field() {
        return output::print_field(context, status.get(name).cloned(), name, "answer");
    }
    if context.format != Format::Table {
        return output::print_structured(context, &status);
    }
    let text = |key: &str| crate::cli::value::format_like_go(&status[key]);
    let line = |name: &str, value: String| vec![name.to_string(), value];
    let mut lines = vec![
        line("Nonce", text("nonce")),
        line("Started", text("started")),
        line("Progress", format!("{}/{}", text("progress"), text("required"))),
        line("Complete", text("complete")),
    ];
    let encoded = if text("encoded_token").is_empty() { text("encoded_root_token") } else { text("encoded_token") };
    let rest = [
        ("PGP Fingerprint", text("pgp_fingerprint")),
        ("Encoded Token", encoded),
        ("OTP", text("otp")),
        ("OTP Length", text("otp_length")),
    ];
    let rest = rest.into_iter().filter(|(_, text)| !matches!(text.as_str(), "" | "0"));
    lines.extend(rest.map(|(name, text)| line(name, text)));
    output::print_line(&table::format_columns(&lines));
    if status["required"] == 0 {
        output::print_error("WARNING! This cluster has no recovery shares, so no attempt can succeed.");
    }
    Ok(0)
}

const OTP_LENGTH: usize = 28;

#[cfg(test)]
mod tests {
    use super::decode_token;

    #[test]
    fn a_token_is_decoded_with_its_password() {
        let token = decode_token("QU9cPjkMMQklCQMiIQ4wK3ggKj8sHzF9chM", "2ajHoewkw9lavOQdAxsEGrFD7w");
        assert_eq!(token.as_deref(), Ok("s.6vViFbR0oCWAaO9XYzkmw9Ed"));
        let text = "error xoring token: length of byte slices is not equivalent: 2 != 3";
        assert_eq!(decode_token("abc", "def").unwrap_err(), text);
        assert!(decode_token("?", "x").is_err());
    }
}
