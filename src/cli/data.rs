//! `key=value` arguments: `key=text`, `key=@file`, `key=-` (standard input), `key=\@text`, and whole JSON objects from
//! `@file.json` or `-`.

use std::borrow::Cow;
use std::io::Read;
use std::path::Path;

use serde_json::{Map, Value};

use super::{Failure, env_file};
use holdfast_base::runtime::Runtime;

/// The fields of `sys/` and `auth/` whose files are text, which an editor may have saved with a byte order mark.
const TEXT_FIELDS: [&str; 17] = [
    "accessor",
    "certificate",
    "jwks_ca_pem",
    "jwt",
    "jwt_validation_pubkeys",
    "key",
    "kubernetes_ca_cert",
    "lease_id",
    "oidc_discovery_ca_pem",
    "pem_keys",
    "policy",
    "role_id",
    "rules",
    "secret_id",
    "secret_id_accessor",
    "token",
    "token_reviewer_jwt",
];

/// The format of an argument that is a whole file.
#[derive(Clone, Copy, Debug)]
pub enum FileFormat {
    Json,
    Env,
}

impl FileFormat {
    pub fn parse(name: &str) -> Result<FileFormat, String> {
        match name {
            "json" => Ok(FileFormat::Json),
            "env" => Ok(FileFormat::Env),
            _ => Err("expected json or env".into()),
        }
    }

    fn read(self, bytes: &[u8]) -> Result<Map<String, Value>, String> {
        let FileFormat::Env = self else { return parse_object(bytes) };
        let variables = Some(env_file::parse(&decode_text(bytes)?)?).filter(|variables| !variables.is_empty());
        Ok(variables.ok_or("it has no variables")?.into_iter().map(|(name, value)| (name, value.into())).collect())
    }
}

/// Parses the arguments. A key that is given several times becomes a list. Values keep their bytes.
pub async fn parse(runtime: &Runtime, args: &[String]) -> Result<Map<String, Value>, Failure> {
    parse_for_path(runtime, args, "").await
}

/// Like [`parse`], but decodes the files of policies, keys and tokens if `path` is not that of a secrets engine.
pub async fn parse_for_path(runtime: &Runtime, args: &[String], path: &str) -> Result<Map<String, Value>, Failure> {
    parse_with_format(runtime, args, path, FileFormat::Json).await
}

/// Like [`parse_kv`], with whole files in this format.
pub async fn parse_secret(
    runtime: &Runtime,
    args: &[String],
    format: FileFormat,
) -> Result<Map<String, Value>, Failure> {
    parse_with_format(runtime, args, "", format).await.map_err(|failure| failure.context(PARSE_FAILED))
}

async fn parse_with_format(
    runtime: &Runtime,
    args: &[String],
    path: &str,
    format: FileFormat,
) -> Result<Map<String, Value>, Failure> {
    let is_engine = !path.starts_with("sys/") && !path.starts_with("auth/") || path == "sys/wrapping/wrap";
    let mut data = Map::new();
    let mut stdin = Stdin::default();
    for arg in args {
        let bad = |reason: String| Failure::local(format!("invalid key/value pair {arg:?}: {reason}"));
        if arg == "-" {
            data.extend(format.read(&stdin.take().map_err(bad)?).map_err(bad)?);
            continue;
        }
        if let Some(path) = arg.strip_prefix('@') {
            let is_misread = matches!(format, FileFormat::Json) && path.contains(".env");
            let advice =
                if is_misread { ". For a .env file, \"kv put\" and \"kv patch\" take -format-in=env" } else { "" };
            let bytes = read_file_or_stdin(runtime, path).await.map_err(bad)?;
            data.extend(format.read(&bytes).map_err(|reason| bad(reason + advice))?);
            continue;
        }
        let (key, value) = arg.split_once('=').ok_or_else(|| bad("format must be key=value".to_string()))?;
        // The value may be a password that begins with @, so the error does not repeat it.
        let bad = |reason: String| Failure::local(format!("invalid key/value pair for {key:?}: {reason}"));
        let read_value = |bytes: &[u8]| match is_engine || !TEXT_FIELDS.contains(&key) {
            true => holdfast_base::text::secret_value(bytes).map(String::from),
            false => decode_text(bytes),
        };
        let value = match value {
            // The command before the pipe has probably failed.
            "-" | "@/dev/stdin" => match &stdin.take().map_err(bad)?[..] {
                b"" | b"\n" | b"\r\n" => {
                    return Err(bad(format!("standard input is empty. For an empty value write {key}=")));
                }
                bytes => read_value(bytes).map_err(bad)?,
            },
            _ if value.starts_with('@') => {
                let bytes = read_bytes(runtime, &value[1..]).await.map_err(|error| {
                    let reason = io_error_reason(&error);
                    bad(format!(
                        "the file named by the value cannot be read: {reason}. To begin a value with @ write \\@"
                    ))
                })?;
                read_value(&bytes).map_err(bad)?
            }
            _ => value.strip_prefix('\\').filter(|rest| rest.starts_with('@')).unwrap_or(value).to_string(),
        };
        match format {
            FileFormat::Json => add_field(&mut data, key, value),
            // A variable has one value.
            FileFormat::Env => drop(data.insert(key.into(), value.into())),
        }
    }
    Ok(data)
}

/// Like [`parse`], but the error begins with the words that most commands use.
pub async fn parse_kv(runtime: &Runtime, args: &[String]) -> Result<Map<String, Value>, Failure> {
    parse(runtime, args).await.map_err(|failure| failure.context(PARSE_FAILED))
}

pub const PARSE_FAILED: &str = "Failed to parse K=V data";

/// Reads a file, or standard input for one of its names.
pub async fn read_file_or_stdin(runtime: &Runtime, path: &str) -> Result<Vec<u8>, String> {
    read_bytes(runtime, path).await.map_err(|error| open_error(path, &error))
}

/// Does the same as [`read_file_or_stdin`] for a text, in any encoding that the server accepts.
pub(crate) async fn read_text_file(runtime: &Runtime, path: &str) -> Result<String, String> {
    decode_text(&read_file_or_stdin(runtime, path).await?).map_err(|error| format!("{path}: {error}"))
}

async fn read_bytes(runtime: &Runtime, path: &str) -> std::io::Result<Vec<u8>> {
    if matches!(path, "/dev/stdin" | "/dev/fd/0" | "/proc/self/fd/0") {
        return Stdin::default().take().map_err(std::io::Error::other);
    }
    Ok(runtime.disk.read(Path::new(path)).await?.to_vec())
}

/// Returns the error of opening a file, in Go's words.
pub fn open_error(path: &str, error: &std::io::Error) -> String {
    format!("open {path}: {}", io_error_reason(error))
}

fn io_error_reason(error: &std::io::Error) -> String {
    error.to_string().split(" (os error").next().unwrap_or_default().to_lowercase()
}

/// Standard input, which can be read only once.
#[derive(Default)]
pub struct Stdin {
    taken: bool,
}

impl Stdin {
    /// Reads standard input. Returns an error at the second call.
    pub fn take(&mut self) -> Result<Vec<u8>, String> {
        if std::mem::replace(&mut self.taken, true) {
            return Err("stdin already consumed".to_string());
        }
        let mut bytes = Vec::new();
        std::io::stdin().lock().read_to_end(&mut bytes).map_err(|error| error.to_string())?;
        Ok(bytes)
    }
}

fn parse_object(bytes: &[u8]) -> Result<Map<String, Value>, String> {
    let text = decode_text(bytes)?;
    if text.trim().is_empty() {
        return Err("EOF".to_string());
    }
    holdfast_base::text::json::parse(text.as_bytes()).map_err(|error| format!("invalid JSON object: {error}"))
}

fn decode_text(bytes: &[u8]) -> Result<String, String> {
    holdfast_base::text::decode(bytes).map(Cow::into_owned).map_err(|error| error.to_string())
}

fn add_field(data: &mut Map<String, Value>, key: &str, value: String) {
    match data.get_mut(key) {
        None => drop(data.insert(key.to_string(), Value::String(value))),
        Some(Value::Array(values)) => values.push(Value::String(value)),
        Some(first) => *first = Value::Array(vec![first.take(), Value::String(value)]),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parsed(args: &[&str]) -> String {
        let args: Vec<String> = args.iter().map(|arg| arg.to_string()).collect();
        let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
        match runtime.block_on(parse(&Runtime::real(), &args)) {
            Ok(data) => Value::Object(data).to_string(),
            Err(failure) => failure.message,
        }
    }

    #[test]
    fn takes_pairs_files_and_escapes() {
        assert_eq!(parsed(&["a=1", "b==c", "=d", "a=2", "a=3"]), r#"{"":"d","a":["1","2","3"],"b":"=c"}"#);
        assert_eq!(parsed(&[r"a=\@x", r"b=\y"]), r#"{"a":"@x","b":"\\y"}"#);
        let file = tempfile::NamedTempFile::new().unwrap();
        let path = file.path().to_str().unwrap();
        std::io::Write::write_all(&mut &file, br#"{"n":12345678901234567890,"f":1.50}"#).unwrap();
        assert_eq!(parsed(&[&format!("@{path}")]), r#"{"f":1.50,"n":12345678901234567890}"#);
        assert_eq!(parsed(&[&format!("k=@{path}")]).len(), r#"{"k":"{\"n\":12345678901234567890,\"f\":1.50}"}"#.len());
    }

    #[test]
    fn a_json_file_may_be_utf16_but_a_value_keeps_its_bytes() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let path = file.path().to_str().unwrap();
        let marked: Vec<u8> = "\u{feff}{\"a\":\"é\"}".encode_utf16().flat_map(u16::to_le_bytes).collect();
        std::io::Write::write_all(&mut &file, &marked).unwrap();
        assert_eq!(parsed(&[&format!("@{path}")]), r#"{"a":"é"}"#);
        assert!(parsed(&[&format!("k=@{path}")]).contains("not UTF-8 at byte 0: encode it with base64"));
        for value in ["a\0b\0", "\u{feff}a\r\n"] {
            let file = tempfile::NamedTempFile::new().unwrap();
            std::io::Write::write_all(&mut &file, value.as_bytes()).unwrap();
            let path = file.path().display();
            assert_eq!(parsed(&[&format!("token=@{path}")]), serde_json::json!({ "token": value }).to_string());
        }
    }

    #[test]
    fn errors_name_the_invalid_pair() {
        assert_eq!(parsed(&["foo"]), r#"invalid key/value pair "foo": format must be key=value"#);
        let text = r#"invalid key/value pair for "password": the file named by the value cannot be read: no such file or directory. To begin a value with @ write \@"#;
        assert_eq!(parsed(&["password=@Zq7t"]), text);
        let text = r#"invalid key/value pair "@/nope": open /nope: no such file or directory"#;
        assert_eq!(parsed(&["@/nope"]), text);
    }
}
