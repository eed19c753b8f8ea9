//! `transit`: imports keys into a transit engine. They are encrypted here, so that nobody can read them during the
//! transfer.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::Value;
use zeroize::Zeroizing;

use super::clean_path;
use crate::cli::context::Context;
use crate::cli::{Failure, Outcome, data, output};
use crate::client::ApiRequest;
use holdfast_engines::transit::wrap_key;

/// Interact with transit engines.
#[derive(Debug, clap::Subcommand)]
pub enum Transit {
    /// Import a key that was created elsewhere.
    Import(Import),
    /// Import the next version of an imported key.
    ImportVersion(Import),
}

#[derive(Debug, clap::Args)]
pub struct Import {
    #[arg(value_name = "PATH KEY [K=V...]")]
    args: Vec<String>,
}

pub async fn run(context: &Context, transit: Transit) -> Outcome {
    let (args, operation) = match transit {
        Transit::Import(import) => (import.args, "import"),
        Transit::ImportVersion(import) => (import.args, "import_version"),
    };
    let [path, key, more @ ..] = &args[..] else {
        return Err(Failure::local(format!("Not enough arguments (expected PATH and KEY, got {})", args.len())));
    };
    let path = clean_path(path);
    let place = path.rsplit_once("/keys/").filter(|(_, name)| !name.contains('/'));
    let (mount, name) = place.ok_or_else(|| Failure::local("expected a path in the form MOUNT/keys/NAME"))?;
    let key = read_key_material(context, key).await?;
    let mut body = data::parse_kv(&context.runtime, more).await?;
    let client = context.client().await?;
    let (wrapping_key, import) =
        (ApiRequest::get(format!("{mount}/wrapping_key")), format!("{mount}/keys/{name}/{operation}"));
    context.check_dry_run_of_all(&client, &[wrapping_key.clone(), ApiRequest::put(&import, Value::Null)])?;
    let answer = context.send_optional(&client, wrapping_key).await;
    let secret = answer.map_err(|failure| failure.context("failed to fetch wrapping key"))?.unwrap_or_default();
    let public = secret.get("public_key").and_then(Value::as_str).and_then(|text| pem::parse(text).ok());
    let wrapped = public.and_then(|public| wrap_key(public.contents(), &key, &context.runtime.entropy));
    let wrapped = wrapped.ok_or_else(|| Failure::server(format!("{mount}/ returned no wrapping key")))?;
    body.insert("ciphertext".to_string(), STANDARD.encode(wrapped).into());
    let request = ApiRequest::put(import, Value::Object(body));
    context.write(&client, request).await.map_err(|failure| failure.context("failed to call import"))?;
    output::print_line("Success!");
    Ok(0)
}

/// Returns the key in base64 or, from a file, as PEM.
async fn read_key_material(context: &Context, given: &str) -> Result<Zeroizing<Vec<u8>>, Failure> {
    let text = match given.strip_prefix('@') {
        Some(path) => data::read_text_file(&context.runtime, path).await.map_err(Failure::local)?.into_bytes(),
        None => given.as_bytes().to_vec(),
    };
    let text = Zeroizing::new(text);
    if let Ok(block) = pem::parse(text.as_slice()) {
        return Ok(Zeroizing::new(block.into_contents()));
    }
    let bare = Zeroizing::new(text.iter().copied().filter(|byte| !byte.is_ascii_whitespace()).collect::<Vec<u8>>());
    let key = STANDARD.decode(bare.as_slice()).ok().filter(|key| !key.is_empty());
    key.map(Zeroizing::new).ok_or_else(|| Failure::local("the key is neither base64 nor PEM"))
}
