//! Tests errors, limits and layouts. The agent's tests compare the output with the peer's.

mod functions;

use serde_json::json;

use super::functions::function_names;
use super::*;

/// Returns the output, or the error.
fn render_with(text: &str, strict: bool) -> Result<String, String> {
    let template = Template::parse(text, Syntax::consul_template("t")).map_err(|error| error.to_string())?;
    let secret = json!({ "Data": { "data": { "user": "app", "password": "s3cr<e>t & \"more\"" } } });
    let known = |query: &Query| match query {
        Query::Read(path) if path == "secret/data/app" => Some(Value::from_response(&secret)),
        _ => None,
    };
    let world = RenderContext { known: &known, variable: &|_| None, now: UnixTime(1_700_000_000_123_456_789), strict };
    let loopback = |address: &str, prefix| Interface {
        name: "lo".into(),
        address: address.parse().unwrap(),
        prefix,
        is_up: true,
        is_default: false,
    };
    let interfaces = || Ok(vec![loopback("127.0.0.1", 8), loopback("::1", 128)]);
    match template.render_on(&Host { entropy: &Entropy::seeded_u64(1), interfaces: &interfaces }, &world).1 {
        Ok(rendered) => Ok(String::from_utf8_lossy(&rendered.output).into_owned()),
        Err(RenderError::Failed(error)) => Err(error.to_string()),
        Err(RenderError::Missing(query)) => Err(format!("missing {query}")),
    }
}

fn render(text: &str) -> Result<String, String> {
    render_with(text, false)
}

#[test]
fn errors_name_their_line() {
    for (text, message) in [
        ("a\n{{ nope 1 }}", "t:2: there is no function \"nope\""),
        ("\n\n{{ if true }}a", "t:3: \"if\" has no \"end\""),
        ("{{ key \"a\" }}", "t:1: the function \"key\" asks Consul or Nomad, which this agent does not support"),
        ("{{ end }}", "t:1: \"end\" without a block"),
        ("{{ .a-b }}", "t:1: a name cannot contain \"-\"; read such a key by index: {{ index .Data \"my-key\" }}"),
        ("a\n{{ \"x\" | toLower\n | parseInt }}", "t:3: parseInt: expected a whole number"),
        ("{{ $x }}", "t:1: undefined variable $x"),
        ("{{ secret \"a/b\" }}", "missing secret \"a/b\""),
    ] {
        assert_eq!(render(text).unwrap_err(), message, "{text}");
    }
}

#[test]
fn a_missing_key_is_an_error_in_strict_mode() {
    let text = "\n{{ with secret \"secret/data/app\" }}{{ .Data.data.passwort }}{{ end }}";
    assert_eq!(render_with(text, true).unwrap_err(), "t:2: there is no key \"passwort\"");
    assert!(render_with(&text.replace("{{ .Data", "{{ not .Data"), true).is_err());
}

#[test]
fn an_absent_key_can_be_tested_but_not_printed() {
    let with_secret =
        |text: &str| render(&format!("{{{{ with (secret \"secret/data/app\").Data.data }}}}{text}{{{{ end }}}}"));
    for text in [
        "{{ .gone }}",
        "{{ .gone.inner }}",
        "{{ index . \"gone\" }}",
        "{{ $v := .gone }}{{ $v }}",
        "{{ printf \"%s\" .gone }}",
        "{{ .gone | urlquery }}",
        "{{ .gone | toJSON }}",
        "{{ sprig_list .gone | sprig_join \",\" }}",
        "{{ or .other .gone }}",
        "{{ sprig_coalesce .other .gone }}",
        "{{ scratch.Set \"a\" .gone }}{{ scratch.Get \"a\" }}",
    ] {
        assert!(with_secret(text).is_err_and(|error| error.ends_with("there is no key \"gone\"")), "{text}");
    }
    for text in [
        "{{ if .gone.inner }}{{ .gone }}{{ else }}ok{{ end }}",
        "{{ if eq (index . \"gone\") nil }}ok{{ end }}",
        "{{ or .gone \"ok\" }}",
        "{{ .gone | sprig_default \"ok\" }}",
        "{{ range .gone }}{{ else }}ok{{ end }}",
    ] {
        assert_eq!(with_secret(text).as_deref(), Ok("ok"), "{text}");
    }
}

#[test]
fn no_message_shows_a_secret() {
    for call in [
        "parseInt",
        "parseJSON",
        "printf \"{%s\" | parseYAML",
        "base64Decode",
        "parseBool",
        "index 1",
        "add 1",
        "secret \"a\"",
        "sprig_mustFromJson",
        "sprig_semver",
        "sprig_b32dec",
        "sprig_mustToDate \"2006\"",
        "printf \"x://h:%s\" | sprig_urlParse",
        "sprig_genCAWithKey \"a\" 1",
    ] {
        let text =
            format!("{{{{ with secret \"secret/data/app\" }}}}{{{{ .Data.data.password | {call} }}}}{{{{ end }}}}");
        let message = render(&text).unwrap_err();
        assert!(message.starts_with("t:1: ") && !message.contains("s3cr"), "{call}: {message}");
    }
}

#[test]
fn times_follow_the_example_layout() {
    for (form, wanted) in [
        ("", "2023-11-14T22:13:20Z"),
        ("\"unix\"", "1700000000"),
        ("\"Mon Jan _2 15:04:05 MST 2006\"", "Tue Nov 14 22:13:20 UTC 2023"),
        ("\"Monday, 02-Jan-06 3:04PM -0700\"", "Tuesday, 14-Nov-23 10:13PM +0000"),
        ("\"2006-01-02T15:04:05.000Z07:00\"", "2023-11-14T22:13:20.123Z"),
        ("\"Month 1/2/06\"", "Month 11/14/23"),
    ] {
        assert_eq!(render(&format!("{{{{ timestamp {form} }}}}")).unwrap(), wanted, "{form}");
    }
}

#[test]
fn other_delimiters_replace_the_usual_ones() {
    let syntax = Syntax { left: "[[".into(), right: "]]".into(), ..Syntax::consul_template("t") };
    let template = Template::parse("{{ a }} [[- \" b\" -]] c [[/* x */]]", syntax).unwrap();
    let world = RenderContext { known: &|_| None, variable: &|_| None, now: UnixTime(0), strict: false };
    assert_eq!(template.render(&world).1.unwrap().output, b"{{ a }} bc ");
}

#[test]
fn functions_can_be_denied() {
    let syntax = Syntax { denied: vec!["env".into()], ..Syntax::consul_template("t") };
    let error = Template::parse("{{ env \"HOME\" }}", syntax).unwrap_err().to_string();
    assert_eq!(error, "t:1: the function \"env\" is on this template's function_denylist");
}

#[test]
fn runaway_templates_are_refused() {
    let deep = format!("{{{{ {}1{} }}}}", "(".repeat(100), ")".repeat(100));
    let blocks = "{{ if 1 }}".repeat(100) + &"{{ end }}".repeat(100);
    for (text, message) in [
        (deep.as_str(), "nested"),
        (blocks.as_str(), "nested"),
        ("{{ define \"a\" }}{{ template \"a\" }}{{ end }}{{ template \"a\" }}", "nested"),
        ("{{ define \"a\" }}{{ executeTemplate \"a\" }}{{ end }}{{ template \"a\" }}", "nested"),
        ("{{ range loop 100000 }}{{ range loop 100000 }}{{ end }}{{ end }}", "steps"),
        ("{{ range loop 9000000000 }}{{ end }}", "more than"),
        ("{{ $x := \"0123456789abcdef\" }}{{ range loop 64 }}{{ $x = print $x $x }}{{ end }}", "MiB"),
        ("{{ sprig_repeat 9000000000 \"a\" }}", "MiB"),
        ("{{ indent 9000000000 \"a\" }}", "MiB"),
        ("{{ printf \"%9000000d\" 1 }}", "width"),
        ("{{ $l := sprig_list }}{{ range loop 1000 }}{{ $l = sprig_list $l }}{{ end }}", "nested"),
        ("{{ $l := sprig_list }}{{ range loop 99 }}{{ $l = sprig_list $l $l }}{{ end }}{{ $l }}", "MiB"),
    ] {
        let error = render(text).unwrap_err();
        assert!(error.contains(message), "{}: {error}", &text[..text.len().min(80)]);
    }
}

#[test]
fn every_function_is_known_once() {
    let mut names: Vec<&str> = function_names().collect();
    names.sort_unstable();
    let all = names.len();
    names.dedup();
    assert_eq!(names.len(), all);
}

proptest::proptest! {
    /// Parsing and rendering never panic, whatever the template contains.
    #[test]
    fn no_template_panics(parts in proptest::collection::vec(proptest::sample::select(PARTS), 0..40)) {
        let _ = render(&parts.concat());
    }
}

const PARTS: &[&str] = &[
    "{{",
    "}}",
    "{{-",
    "-}}",
    " ",
    "\n",
    "text",
    "é",
    "if",
    "else",
    "end",
    "range",
    "with",
    "define",
    "template",
    "block",
    "break",
    "continue",
    "\"a\"",
    "\"",
    "`",
    "'a'",
    "\\",
    "1",
    "-1",
    "0x",
    "1e9",
    ".",
    ".Data",
    ".data",
    "$",
    "$x",
    ":=",
    "=",
    "|",
    "(",
    ")",
    ",",
    "nil",
    "true",
    "eq",
    "and",
    "index",
    "slice",
    "printf",
    "\"%[3]*.[2]*[1]f%d\"",
    "secret",
    "\"secret/data/app\"",
    "scratch",
    ".Set",
    "toJSON",
    "split",
    "join",
    "{{ if 1 }}",
    "{{ end }}",
    "{{ range loop 2 }}",
    "{{ . }}",
    "/*",
    "*/",
    "explodeMap",
    "loop",
];
