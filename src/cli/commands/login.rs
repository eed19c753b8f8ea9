//! `login`: gets a token and stores it in the token helper.

use std::io::{BufRead, IsTerminal};

use serde_json::{Map, Value, json};

use super::{login_methods, login_oidc};
use crate::cli::context::Context;
use crate::cli::output::{self, Format};
use crate::cli::{Failure, Outcome, data, prompt, suggest, token_helper};
use crate::client::login::aws::{self, AwsLogin};
use crate::client::login::azure::{self, AzureLogin};
use crate::client::login::gcp::{self, GcpLogin};
use crate::client::secret::ApiAuth;
use crate::client::{ApiRequest, ApiSecret, Client};
use holdfast_base::secret::Secret;

#[derive(Debug, clap::Args)]
pub struct Login {
    /// Type of authentication: token, userpass, ldap, radius, cert, jwt, oidc, approle, kubernetes, aws, azure, gcp,
    /// github. The default is token.
    #[arg(long, value_name = "string", default_value = "token")]
    method: String,
    /// Do not print the token. It is still stored.
    #[arg(long)]
    no_print: bool,
    /// Do not store the token, only print it.
    #[arg(long)]
    no_store: bool,
    /// Path of the auth method. The default is its type.
    #[arg(long, value_name = "string")]
    path: Option<String>,
    /// Print the token only, without verifying or storing it: -field=token -no-store.
    #[arg(long)]
    token_only: bool,
    #[arg(value_name = "[AUTH K=V...]")]
    args: Vec<String>,
}

pub async fn run(context: &Context, login: Login) -> Outcome {
    if login.no_store && login.no_print {
        return Err(Failure::local("-no-store and -no-print cannot be used together"));
    }
    let method = login.method.trim().trim_end_matches('/').to_lowercase();
    let args = parse_arguments(context, &method, &login.args).await?;
    let client = context.client().await?;
    let secret = authenticate(context, &client, &method, login.path.as_deref(), args, login.token_only).await?;
    finish_login(context, &client, &login, &secret).await
}

/// Returns the answer of a login, after its second factor.
pub(super) async fn authenticate(
    context: &Context,
    client: &Client,
    method: &str,
    path: Option<&str>,
    args: Map<String, Value>,
    token_only: bool,
) -> Result<ApiSecret, Failure> {
    let path = path.map_or(method, |path| path.trim_matches('/'));
    let secret = match method {
        "token" => log_in_with_token(context, client, args, token_only).await,
        "oidc" => login_oidc::log_in(context, client, path, &args).await,
        _ => log_in_with_method(context, client, method, path, args).await,
    };
    let secret = match secret {
        Err(failure) if failure.instead.is_none() => return Err(failure.context("Error authenticating")),
        secret => unwrap_login(context, client, secret?, token_only).await?,
    };
    complete_mfa(context, client, secret).await
}

pub(super) async fn parse_arguments(
    context: &Context,
    method: &str,
    args: &[String],
) -> Result<Map<String, Value>, Failure> {
    if login_methods::find(method).is_none() {
        let text = format!(
            "Unknown auth method: {method}. Use \"{} auth list\" to see the complete list of auth\nmethods. Additionally, \
             some auth methods are only available via the HTTP API.",
            context.brand.program
        );
        let names = login_methods::METHODS.iter().map(|method| method.name);
        return Err(Failure::local(suggest::add_suggestion(text, method, "-method=", names)));
    }
    match args {
        [dash] if dash == "-" && method == "token" => {
            let mut line = String::new();
            let read = std::io::stdin().lock().read_line(&mut line);
            read.map_err(|error| Failure::local(format!("Error reading from stdin: {error}")))?;
            Ok(Map::from_iter([("token".to_string(), line.trim().into())]))
        }
        [token] if !token.contains('=') && method == "token" => {
            Ok(Map::from_iter([("token".to_string(), token.as_str().into())]))
        }
        // A token may end in "=", so only an argument with a known key counts as a pair.
        [token] if method == "token" && !token.starts_with("token=") && !token.starts_with("lookup=") => {
            Ok(Map::from_iter([("token".to_string(), token.as_str().into())]))
        }
        args => {
            let parsed = match args {
                // The first of several arguments may be the token itself.
                [first, rest @ ..] if method == "token" && !first.contains('=') => {
                    data::parse_for_path(&context.runtime, rest, "auth/").await
                }
                args => data::parse_for_path(&context.runtime, args, "auth/").await,
            };
            parsed.map_err(|failure| failure.context("Error parsing configuration"))
        }
    }
}

async fn log_in_with_token(
    context: &Context,
    client: &Client,
    args: Map<String, Value>,
    token_only: bool,
) -> Result<ApiSecret, Failure> {
    let token = match args.get("token").and_then(Value::as_str) {
        Some(token) => token.to_string(),
        None => prompt_hidden(context, "Token (will be hidden): ").map_err(|reason| {
            Failure::server(format!(
                "An error occurred attempting to ask for a token. The raw error message is shown below, but usually this is \
                 because you attempted to pipe a value into the command or you are executing outside of a terminal (tty). \
                 If you want to pipe the value, pass \"-\" as the argument to read from stdin. The raw error was: {reason}"
            ))
        })?,
    };
    let token = token.trim().to_string();
    if token.is_empty() {
        return Err(Failure::server("a token must be passed to auth, please view the help for more information"));
    }
    if token_only || args.get("lookup").and_then(Value::as_str) == Some("false") {
        let auth = ApiAuth { client_token: token, ..ApiAuth::default() };
        return Ok(ApiSecret { auth: Some(auth), ..ApiSecret::default() });
    }
    let client = client.with(|config| {
        config.token = token.as_str().into();
        config.wrap_ttl = None;
    });
    let answer = context.send_optional(&client, ApiRequest::get("auth/token/lookup-self")).await;
    let answer = answer.map_err(|failure| match failure.instead {
        Some(_) => failure,
        None => failure.context("error looking up token"),
    })?;
    let data = answer.and_then(|answer| answer.data).unwrap_or_default();
    Ok(ApiSecret { auth: Some(auth_from_lookup(token, &data)), ..ApiSecret::default() })
}

/// Converts the answer of a token lookup to the form of a login's answer.
fn auth_from_lookup(token: String, data: &Map<String, Value>) -> ApiAuth {
    let text = |key: &str| data.get(key).and_then(Value::as_str).unwrap_or_default().to_string();
    let list = |key: &str| -> Option<Vec<String>> {
        let values = data.get(key)?.as_array()?;
        Some(values.iter().filter_map(Value::as_str).map(str::to_string).collect())
    };
    let policies = list("policies");
    let identity = list("identity_policies");
    let mut all = policies.clone();
    if let (Some(all), Some(identity)) = (&mut all, &identity) {
        all.extend(identity.iter().cloned());
    }
    ApiAuth {
        client_token: token,
        accessor: text("accessor"),
        policies: all,
        token_policies: policies,
        identity_policies: identity,
        metadata: data.get("meta").and_then(Value::as_object).cloned(),
        lease_duration: data.get("ttl").and_then(Value::as_i64).unwrap_or(0),
        renewable: data.get("renewable").and_then(Value::as_bool).unwrap_or(false),
        ..ApiAuth::default()
    }
}

async fn log_in_with_method(
    context: &Context,
    client: &Client,
    method: &str,
    path: &str,
    mut args: Map<String, Value>,
) -> Result<ApiSecret, Failure> {
    let endpoint = match method {
        "userpass" | "ldap" | "radius" => {
            let user = args.remove("username").and_then(|user| user.as_str().map(str::to_string));
            let user = match user.or_else(|| context.env.var("LOGNAME")).or_else(|| context.env.var("USER")) {
                Some(user) => user,
                None => {
                    return Err(Failure::server(
                        "'username' not supplied and neither 'LOGNAME' nor 'USER' env vars set",
                    ));
                }
            };
            if !args.contains_key("password") {
                let password = prompt_hidden(context, "Password (will be hidden): ").map_err(Failure::server)?;
                args.insert("password".to_string(), password.into());
            }
            format!("auth/{path}/login/{user}")
        }
        "aws" | "azure" | "gcp" | "github" => {
            let mount = args.remove("mount");
            let mount = mount.as_ref().and_then(Value::as_str).unwrap_or(path).trim_matches('/');
            args = match method {
                "aws" => aws_login_body(context, &args).await?,
                "github" => github_login_body(context, &args)?,
                _ if args.contains_key("jwt") => args,
                _ => cloud_login_body(context, method, &args).await?,
            };
            format!("auth/{mount}/login")
        }
        _ => format!("auth/{path}/login"),
    };
    let request = ApiRequest::put(endpoint, Value::Object(args)).anonymous();
    match context.write(client, request).await? {
        Some(secret) => Ok(secret),
        None => Err(Failure::server("empty response from credential provider")),
    }
}

/// Builds the request from the arguments that Vault's client has.
async fn aws_login_body(context: &Context, args: &Map<String, Value>) -> Result<Map<String, Value>, Failure> {
    let text = |name: &str| args.get(name).and_then(Value::as_str).filter(|text| !text.is_empty());
    let login = AwsLogin {
        role: text("role").unwrap_or_default().to_string(),
        region: text("region").map(str::to_string),
        header_value: text("header_value").map(str::to_string),
        access_key: text("aws_access_key_id").map(Secret::from),
        secret_key: text("aws_secret_access_key").map(Secret::from),
        session_token: text("aws_security_token").map(Secret::from),
    };
    aws::signed(&context.runtime, &context.env.all(), &login).await.map_err(Failure::local)
}

fn github_login_body(context: &Context, args: &Map<String, Value>) -> Result<Map<String, Value>, Failure> {
    let given = args.get("token").and_then(Value::as_str).filter(|text| !text.is_empty()).map(str::to_string);
    let token = match given.or_else(|| context.env.setting("AUTH_GITHUB_TOKEN")) {
        Some(token) => token,
        None => prompt_hidden(context, "Token of GitHub (will be hidden): ").map_err(Failure::server)?,
    };
    Ok(Map::from_iter([("token".to_string(), token.trim().into())]))
}

/// Gets the proof of an identity at Azure or Google Cloud.
async fn cloud_login_body(
    context: &Context,
    method: &str,
    args: &Map<String, Value>,
) -> Result<Map<String, Value>, Failure> {
    let text = |name: &str| args.get(name).and_then(Value::as_str).filter(|text| !text.is_empty()).map(str::to_string);
    let role = text("role").ok_or_else(|| Failure::local("role is required"))?;
    let (runtime, variables) = (&context.runtime, context.env.all());
    let body = if method == "azure" {
        let (resource, client_id, object_id) = (text("resource"), text("client_id"), text("object_id"));
        let login = AzureLogin { role, resource, client_id, object_id, from_environment: true };
        azure::build_body(runtime, &variables, &login).await
    } else {
        let malformed = || Failure::local("jwt_exp: expected a duration such as 300 or 15m");
        let lifetime =
            text("jwt_exp").map(|text| holdfast_base::duration::parse(&text).ok_or_else(malformed)).transpose()?;
        let (credentials, service_account) =
            (text("credentials").as_deref().map(Secret::from), text("service_account"));
        let login = GcpLogin { role, is_machine: None, credentials, service_account, lifetime };
        gcp::build_body(runtime, &variables, &login).await
    };
    Ok(body.map_err(Failure::local)?.as_object().cloned().unwrap_or_default())
}

fn prompt_hidden(context: &Context, question: &str) -> Result<String, String> {
    match context.global.non_interactive {
        true => Err("refusing to read from stdin with -non-interactive specified".to_string()),
        false => prompt::read_hidden(question, std::io::stderr()),
    }
}

async fn unwrap_login(
    context: &Context,
    client: &Client,
    secret: ApiSecret,
    token_only: bool,
) -> Result<ApiSecret, Failure> {
    match &secret.wrap_info {
        Some(wrap) if !token_only => {
            let client = client.with(|config| {
                config.token = wrap.token.as_str().into();
                config.wrap_ttl = None;
            });
            let answer = context.write(&client, ApiRequest::put("sys/wrapping/unwrap", json!(null))).await;
            let answer = answer.map_err(|failure| failure.context("Error unwrapping token"))?;
            answer.ok_or_else(|| Failure::server("Could not find wrapped response"))
        }
        _ => Ok(secret),
    }
}

/// Asks at the terminal for the code of a second factor. If the client could choose between several methods, or there
/// is no terminal, it returns the login as it is, with its list of methods.
async fn complete_mfa(context: &Context, client: &Client, secret: ApiSecret) -> Result<ApiSecret, Failure> {
    let waiting = secret.auth.as_ref().filter(|auth| auth.client_token.is_empty());
    let only = waiting.and_then(|auth| single_mfa_method(auth.mfa_requirement.as_ref()?));
    let Some((id, method, name)) = only else { return Ok(secret) };
    if context.global.non_interactive || !std::io::stdin().is_terminal() {
        return Ok(secret);
    }
    let code = prompt_hidden(context, &format!("Code of the second factor {name:?} (will be hidden): "))
        .map_err(Failure::server)?;
    let body = json!({ "mfa_request_id": id, "mfa_payload": { method: [code.trim()] } });
    let answer = context.write(client, ApiRequest::put("sys/mfa/validate", body).anonymous()).await;
    let answer = answer.map_err(|failure| failure.context("Error validating the second factor"))?;
    answer.ok_or_else(|| Failure::server("empty response to the second factor"))
}

/// Returns the login's only method, with its id and name; `None` if there are several.
fn single_mfa_method(requirement: &Value) -> Option<(String, String, String)> {
    let constraints: Vec<&Value> = requirement["mfa_constraints"].as_object()?.values().collect();
    let [constraint] = constraints[..] else { return None };
    let [method] = &constraint["any"].as_array()?[..] else { return None };
    let text = |value: &Value| value.as_str().map(str::to_string);
    let name = text(&method["name"]).filter(|name| !name.is_empty());
    let id = text(&method["id"])?;
    Some((text(&requirement["mfa_request_id"])?, id.clone(), name.unwrap_or(id)))
}

async fn finish_login(context: &Context, client: &Client, login: &Login, secret: &ApiSecret) -> Outcome {
    if let (true, Some(wrap)) = (login.token_only, &secret.wrap_info) {
        return output::print_field(context, Some(wrap.token.clone().into()), "wrapping_token", "secret");
    }
    let Some(auth) = &secret.auth else {
        return Err(Failure::server(format!(
            "{} returned a secret, but the secret has no authentication information attached. This should never happen and \
             is likely a bug.",
            context.brand.product
        )));
    };
    if login.token_only {
        return output::print_field(context, Some(auth.client_token.clone().into()), "token", "secret");
    }
    if auth.client_token.is_empty() && auth.mfa_requirement.is_some() {
        output::print_error("A second factor is required to complete this login: see sys/mfa/validate.");
        return output::print_secret(context, secret);
    }
    let prefix = context.brand.prefix;
    if login.no_store {
        output::print_error(&format!(
            "The token was not stored in token helper. Set the {prefix}TOKEN environment\nvariable or pass the token below \
             with each request to Vault.\n"
        ));
    } else {
        if let Err(failure) =
            token_helper::store(&context.runtime, &context.env, &client.config().address, &auth.client_token).await
        {
            output::print_error(&format!(
                "Error storing token: {}\nAuthentication was successful, but the token was not persisted. The \
                 resulting\ntoken is shown below for your records.\n",
                failure.message
            ));
            output::print_secret(context, secret)?;
            return Ok(crate::cli::EXIT_SERVER);
        }
        if context.env.setting("TOKEN").is_some() {
            output::print_error(&format!(
                "WARNING! The {prefix}TOKEN environment variable is set! The value of this variable\nwill take precedence; if \
                 this is unwanted please unset {prefix}TOKEN or update its\nvalue accordingly.\n"
            ));
        }
    }
    if login.no_print {
        return Ok(0);
    }
    let is_table = context.field().is_none() && context.format == Format::Table;
    if is_table && login.no_store {
        output::print_line("Success! You are now authenticated.\n");
    } else if is_table {
        output::print_line(&format!(
            "Success! You are now authenticated. The token information displayed below is\nalready stored in the token \
             helper. You do NOT need to run \"{} login\" again.\nFuture {} requests will automatically use this token.\n",
            context.brand.program, context.brand.product
        ));
    }
    output::print_secret(context, secret)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_single_method_is_asked_for() {
        let method = |id: &str, name: &str| json!({ "type": "totp", "id": id, "uses_passcode": true, "name": name });
        let waiting = |constraints: Value| json!({ "mfa_request_id": "r", "mfa_constraints": constraints });
        let only = single_mfa_method(&waiting(json!({ "all": { "any": [method("m", "phone")] } })));
        assert_eq!(only, Some(("r".into(), "m".into(), "phone".into())));
        let nameless = single_mfa_method(&waiting(json!({ "all": { "any": [method("m", "")] } })));
        assert_eq!(nameless, Some(("r".into(), "m".into(), "m".into())));
        for more in [
            json!({ "all": { "any": [method("m", "a"), method("n", "b")] } }),
            json!({ "all": { "any": [method("m", "a")] }, "staff": { "any": [method("n", "b")] } }),
            json!({}),
        ] {
            assert_eq!(single_mfa_method(&waiting(more)), None);
        }
    }
}
