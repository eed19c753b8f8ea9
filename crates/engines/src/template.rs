//! Makes names of accounts from a template, such as `{{printf "v-%s-%s" (.RoleName | truncate 8) (random 20)}}`.
//! The functions are those of Vault's documentation ("Username templating").

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use sha2::{Digest, Sha256};

use holdfast_backend::Call;
use holdfast_backend::logical::Error;
use holdfast_base::runtime::{Entropy, UnixTime};
use holdfast_config::template::{
    Function, Functions, OUTPUT_MAX, SHORT_BUDGET_BYTES, Syntax, Template, Value, format_time,
};

/// Maximum length of a name.
const LENGTH_MAX: usize = 4096;

/// Only templates of LDIF have `utf16le`.
const FUNCTIONS: &[Function] = LDIF_FUNCTIONS.split_at(1).1;

const LDIF_FUNCTIONS: &[Function] = &[
    Function::caller_defined("utf16le", 1, 1),
    Function::caller_defined("truncate", 2, 2),
    Function::caller_defined("truncate_sha256", 2, 2),
    Function::caller_defined("uppercase", 1, 1),
    Function::caller_defined("lowercase", 1, 1),
    Function::caller_defined("replace", 3, 3),
    Function::caller_defined("sha256", 1, 1),
    Function::caller_defined("base64", 1, 1),
    Function::caller_defined("random", 1, 1),
    Function::caller_defined("uuid", 0, 0),
    Function::caller_defined("unix_time", 0, 0),
    Function::caller_defined("unix_time_millis", 0, 0),
    Function::caller_defined("timestamp", 1, 1),
];

#[derive(Clone, Copy, Debug)]
pub struct TemplateValues<'a> {
    /// Field names, without the leading dot, and their values.
    pub fields: &'a [(&'a str, &'a str)],
    /// Source of randomness for `random` and `uuid`.
    pub entropy: &'a Entropy,
    /// Time that `timestamp` and `unix_time` return.
    pub now: UnixTime,
}

/// Makes a name from a template.
///
/// # Errors
/// If the template is invalid, names an unknown field, or gives a function wrong arguments.
pub fn render_name(template: &str, values: &TemplateValues<'_>) -> Result<String, String> {
    let name = Template::parse_short(template, FUNCTIONS)?
        .render_short(values.fields, &|name, arguments| values.call_function(name, arguments, SHORT_BUDGET_BYTES))?;
    match name.len() > LENGTH_MAX {
        true => Err(format!("the name is longer than {LENGTH_MAX} bytes")),
        false => Ok(name),
    }
}

/// The warning for a template that [`repeats_usernames`].
pub(crate) const REPEATED_NAMES: &str = "username_template can make the same name twice, so that a request fails, and a failed \
                                         request leaves its user behind: add {{random 12}} to it";

/// Takes the place of a rollback for a name without a random part. The user may belong to another lease; otherwise nobody has
/// its password.
pub(crate) fn log_kept_user(mount: &str, user: &str) {
    tracing::warn!(mount, user, "a failed creation may have left this user behind: remove it unless a lease has it");
}

/// Makes the name of a new account from a `username_template`.
pub(crate) fn render_username(
    template: &str,
    display_name: &str,
    role: &str,
    call: &Call<'_>,
) -> Result<String, Error> {
    let fields = [("DisplayName", display_name), ("RoleName", role)];
    let reason = match render_name(template, &TemplateValues { fields: &fields, entropy: call.entropy, now: call.now })
    {
        Ok(name) if name.trim().is_empty() => "the name is empty".to_string(),
        Ok(name) if name.contains(char::is_control) => "the name contains a control character".to_string(),
        Ok(name) => return Ok(name),
        Err(reason) => reason,
    };
    Err(Error::field("username_template", &reason))
}

/// Returns whether two requests at the same time would get the same name.
pub(crate) fn repeats_usernames(template: &str, call: &Call<'_>) -> Result<bool, Error> {
    let example = || render_username(template, "token", "role", call);
    Ok(example()? == example()?)
}

/// Makes LDIF from a template. It has the budget of a name, because it comes from a request too.
pub(crate) fn render_ldif(template: &str, values: &TemplateValues<'_>) -> Result<String, String> {
    let syntax = Syntax { functions: Functions::Caller(LDIF_FUNCTIONS), ..Syntax::consul_template("template") };
    let template = Template::parse(template, syntax).map_err(|error| error.to_string())?;
    template.render_short(values.fields, &|name, arguments| match (name, arguments) {
        ("utf16le", [text]) => Ok(Value::Bytes(text.to_text().encode_utf16().flat_map(u16::to_le_bytes).collect())),
        ("base64", [Value::Bytes(bytes)]) => Ok(STANDARD.encode(bytes).into()),
        _ => values.call_function(name, arguments, SHORT_BUDGET_BYTES),
    })
}

/// Makes a text of any length from a template with the same functions, whose fields are a JSON object.
///
/// # Errors
/// Like [`render_name`].
pub fn render_document(
    template: &str,
    fields: &serde_json::Value,
    entropy: &Entropy,
    now: UnixTime,
) -> Result<String, String> {
    let syntax = Syntax { functions: Functions::Caller(FUNCTIONS), ..Syntax::consul_template("template") };
    let values = TemplateValues { fields: &[], entropy, now };
    Template::parse(template, syntax)
        .map_err(|error| error.to_string())?
        .render_fields(Value::from_response(fields), &|name, arguments| {
            values.call_function(name, arguments, OUTPUT_MAX)
        })
}

impl TemplateValues<'_> {
    /// `bytes_max` limits `replace`, the only function whose result can be the product of its arguments.
    fn call_function(&self, name: &str, arguments: &[Value], bytes_max: usize) -> Result<Value, String> {
        let arguments: Vec<String> = arguments.iter().map(Value::to_text).collect();
        let arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();
        let length = |text: &str| match text.parse::<usize>() {
            Ok(length) if (1..=LENGTH_MAX).contains(&length) => Ok(length),
            _ => Err(format!("{text:?} is not a length from 1 to 4096")),
        };
        Ok(Value::from(match (name, arguments.as_slice()) {
            ("truncate", [to, text]) => text.chars().take(length(to)?).collect(),
            ("truncate_sha256", [to, text]) => truncate_sha256(text, length(to)?)?,
            ("uppercase", [text]) => text.to_uppercase(),
            ("lowercase", [text]) => text.to_lowercase(),
            ("replace", [find, with, text]) => {
                if text.matches(find).count().saturating_mul(with.len()) > bytes_max {
                    return Err(format!("the result is larger than {} KiB", bytes_max >> 10));
                }
                text.replace(find, with)
            }
            ("sha256", [text]) => hex::encode(Sha256::digest(text)),
            ("base64", [text]) => STANDARD.encode(text),
            // Without a stream of its own, each character would take a system call.
            ("random", [count]) => self.entropy.fork().base62(length(count)?),
            ("uuid", []) => self.entropy.uuid(),
            ("timestamp", [form]) => format_time(self.now, form),
            // Numbers, because `printf` formats them with both %s and %d.
            ("unix_time", []) => return Ok(Value::Number(self.now.seconds().to_string().into())),
            ("unix_time_millis", []) => return Ok(Value::Number((self.now.0 / 1_000_000).to_string().into())),
            _ => return Err(format!("there is no function {name:?}")),
        }))
    }
}

/// Truncates the text to `to` characters. The last eight are a hash of the part that was cut off.
fn truncate_sha256(text: &str, to: usize) -> Result<String, String> {
    const HASH: usize = 8;
    if text.chars().count() <= to {
        return Ok(text.to_string());
    }
    let kept = to.checked_sub(HASH).ok_or("truncate_sha256 needs a length of at least 8")?;
    let cut = text.char_indices().nth(kept).map_or(text.len(), |(at, _)| at);
    Ok(format!("{}{}", &text[..cut], &hex::encode(Sha256::digest(&text[cut..]))[..HASH]))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn render(text: &str) -> Result<String, String> {
        let entropy = Entropy::seeded_u64(1);
        let fields = [("DisplayName", "token-with-display-name"), ("RoleName", "my_custom_database_role")];
        let now = UnixTime::parse_rfc3339("2009-02-13T23:31:30.5Z").unwrap();
        render_name(text, &TemplateValues { fields: &fields, entropy: &entropy, now })
    }

    /// The examples of Vault's documentation.
    #[test]
    fn templates_of_the_documentation_work() {
        for (template, name) in [
            ("{{.DisplayName}}_{{.RoleName}}", "token-with-display-name_my_custom_database_role"),
            (
                r#"FOO_{{.DisplayName | replace "-" "_" | uppercase}}_{{timestamp "2006_01_02T15_04_05Z" | replace "-" "_"}}"#,
                "FOO_TOKEN_WITH_DISPLAY_NAME_2009_02_13T23_31_30Z",
            ),
            (r#"{{ "abcdefghijklmnopqrstuvwxyz" | truncate_sha256 20 }}"#, "abcdefghijkl872808ff"),
            (r#"{{printf "v_%s_%s" (.DisplayName | truncate 8) (unix_time) | truncate 15}}"#, "v_token-wi_1234"),
            ("a {{- `b` -}} c{{unix_time_millis}}", "abc1234567890500"),
            (r#"{{if eq .RoleName "x"}}a{{else}}{{printf "%d" unix_time}}{{end}}"#, "1234567890"),
        ] {
            assert_eq!(render(template).as_deref(), Ok(name), "{template}");
        }
        assert_eq!(render("x-{{random 20}}").unwrap().len(), 22);
    }

    #[test]
    fn errors_of_templates_name_the_cause() {
        for (template, why) in [
            ("{{.Name}}", "there is no key \"Name\""),
            ("{{secret \"a\"}}", "there is no function \"secret\""),
            ("{{random}}", "random needs one argument, not 0"),
            ("{{random 20", "}} is missing"),
            ("{{ | uppercase}}", "a value is missing"),
            ("{{\"a}}", "a string is not closed"),
            ("{{random 99999}}", "random: \"99999\" is not a length"),
            ("{{range 9000}}a{{1}}{{end}}", "too many steps"),
            ("{{range 100000}}{{uuid}}{{end}}", "more than 256 KiB"),
            (r#"{{printf "%999999s" "" | truncate 1}}"#, "more than 256 KiB"),
            (r#"{{$a := printf "%1000s" ""}}{{replace "" $a $a | truncate 1}}"#, "larger than 256 KiB"),
            (r#"{{printf "%.70000f" 1.5}}"#, "precision"),
        ] {
            let error = render(template).unwrap_err();
            assert!(error.contains(why), "{template}: {error}");
        }
        let deep = format!("{{{{{}1{}}}}}", "(".repeat(1000), ")".repeat(1000));
        assert!(render(&deep).unwrap_err().contains("parentheses"));
    }
}
