//! Tests the functions. `vault.json` has the names of Sprig that the agent of Vault 2.0.1 knows, and the result that it
//! gave for each template.

use proptest::prelude::*;
use proptest::sample::select;
use serde_json::Value as Json;
use x509_parser::extensions::GeneralName;

use super::*;

fn vault(part: &str) -> Vec<Json> {
    let fixture: Json = serde_json::from_str(include_str!("vault.json")).unwrap();
    fixture[part].as_array().unwrap().clone()
}

fn vault_texts(part: &str) -> Vec<String> {
    vault(part).iter().map(|text| text.as_str().unwrap().to_string()).collect()
}

#[test]
fn the_functions_of_sprig_are_those_of_vault() {
    let is_known = |name: &String| Template::parse(format!("{{{{ {name} }}}}"), Syntax::consul_template("t")).is_ok();
    let (known, missing): (Vec<String>, Vec<String>) = vault_texts("functions").into_iter().partition(is_known);
    assert_eq!((known.len(), missing), (194, Vec::new()));
    assert_eq!(vault_texts("unknown").into_iter().find(is_known), None);
}

#[test]
fn functions_give_the_same_output_as_vault() {
    let mut wrong = Vec::new();
    for pair in vault("outputs") {
        let (template, wanted) = (pair[0].as_str().unwrap(), pair[1].as_str().unwrap());
        let found = render(template);
        if found.as_deref() != Ok(wanted) {
            wrong.push(format!("{template}\n  wanted {wanted:?}\n  found  {found:?}"));
        }
    }
    assert!(wrong.is_empty(), "{} differ:\n{}", wrong.len(), wrong.join("\n"));
}

#[test]
fn functions_fail_where_those_of_vault_fail() {
    for template in vault_texts("failures") {
        let name = template.split(' ').nth(1).unwrap();
        let error = render(&template).unwrap_err();
        assert!(error.starts_with(&format!("t:1: {name}")), "{template}: {error}");
    }
}

/// Sprig writes the text of these errors into the file, where it would look like a password or a key.
#[test]
fn errors_do_not_become_output() {
    for (call, message) in [
        (r#"sprig_htpasswd "a:b" "pw""#, "colon"),
        (r#"sprig_bcrypt (sprig_repeat 73 "a")"#, "72 bytes"),
        (r#"sprig_genPrivateKey "dsa""#, "rsa, ecdsa or ed25519"),
        (r#"sprig_derivePassword 1 "x" "p" "u" "s""#, "kind of password"),
        (r#"sprig_b32dec "!""#, "invalid base32"),
        (r#"sprig_encryptAES "a" "text" | sprig_decryptAES "b""#, "the key is wrong"),
    ] {
        let error = render(&format!("{{{{ {call} }}}}")).unwrap_err();
        assert!(error.contains(message), "{call}: {error}");
    }
}

#[test]
fn passwords_are_hashed_with_a_new_salt() {
    let output = render(r#"{{ sprig_htpasswd "ann" "sesame" }} {{ sprig_bcrypt "sesame" }}"#).unwrap();
    let (first, second) = output.strip_prefix("ann:").unwrap().split_once(' ').unwrap();
    assert!(first != second && bcrypt::verify("sesame", first).unwrap() && bcrypt::verify("sesame", second).unwrap());
}

#[test]
fn time_and_chance_come_from_the_caller() {
    let times = r#"{{ sprig_ago 1699996339 }} {{ sprig_toDate "2006-01" "2023-08" | sprig_durationRound }}"#;
    assert_eq!(render(times).unwrap(), "1h1m1s 3mo");
    let random = r#"{{ sprig_randInt -9000000000000000000 9000000000000000000 }} {{ sprig_shuffle "abcdefghijkl" }}
        {{ sprig_genPrivateKey "ecdsa" }}{{ sprig_genPrivateKey "ed25519" }}{{ sprig_encryptAES "k" "text" }}"#;
    let output = render(random).unwrap();
    assert!(output == render(random).unwrap() && !output.contains("abcdefghijkl"), "{output}");
}

#[test]
fn a_generated_ca_signs_a_certificate() {
    let output = render(
        r#"{{ $ca := sprig_genCA "root" 30 }}{{ $ca.Cert }}{{ $ca.Key }}
        {{ (sprig_genSignedCert "web" (sprig_list "10.0.0.1") (sprig_list "a.example") 2 $ca).Cert }}
        {{ (sprig_genSelfSignedCertWithKey "own" nil nil 1 (sprig_genPrivateKey "ecdsa")).Cert }}"#,
    );
    let blocks = pem::parse_many(output.unwrap()).unwrap();
    assert_eq!(blocks[1].tag(), "RSA PRIVATE KEY");
    let [ca, web, own] = [0, 2, 3].map(|at| x509_parser::parse_x509_certificate(blocks[at].contents()).unwrap().1);
    let described = [&ca, &web, &own].map(|certificate| {
        let (start, end) =
            (certificate.validity().not_before.timestamp(), certificate.validity().not_after.timestamp());
        let (subject, issuer) = (certificate.subject(), certificate.issuer());
        format!("{subject} by {issuer}, {start} + {} days, CA {}", (end - start) / 86400, certificate.is_ca())
    });
    assert_eq!(
        described,
        [
            "CN=root by CN=root, 1700000000 + 30 days, CA true",
            "CN=web by CN=root, 1700000000 + 2 days, CA false",
            "CN=own by CN=own, 1700000000 + 1 days, CA false",
        ]
    );
    let names = &web.subject_alternative_name().unwrap().unwrap().value.general_names;
    assert_eq!(names, &[GeneralName::DNSName("a.example"), GeneralName::IPAddress(&[10, 0, 0, 1])]);
    let algorithm = &aws_lc_rs::signature::RSA_PKCS1_2048_8192_SHA256;
    let key = aws_lc_rs::signature::UnparsedPublicKey::new(algorithm, &ca.public_key().subject_public_key.data);
    key.verify(web.tbs_certificate.as_ref(), &web.signature_value.data).unwrap();
}

#[test]
fn functions_are_bounded() {
    // This leaves too few steps for a slow function, so the test does not have to run many of them.
    let exhaust = r#"{{ $x := sprig_repeat 1000000 "a" }}{{ range 4981 }}{{ $_ := not $x }}{{ end }}"#;
    for call in [r#"sprig_bcrypt "a""#, r#"sprig_genPrivateKey "rsa""#, r#"sprig_derivePassword 1 "pin" "" "" """#] {
        let error = render(&format!("{exhaust}{{{{ {call} }}}}")).unwrap_err();
        let name = call.split(' ').next().unwrap();
        assert_eq!(error, format!("t:1: {name}: the template takes too many steps"));
    }
    for (text, message) in [
        ("{{ sprig_until -9000000000 }}", "more than"),
        ("{{ sprig_seq -9223372036854775807 9223372036854775807 }}", "more than"),
        (r#"{{ sprig_repeat 2000000 "a" | sprig_splitList "" }}"#, "more than"),
        (r#"{{ sprig_wrapWith 1 (sprig_repeat 100000 "-") (sprig_repeat 1000 "a") }}"#, "MiB"),
        (r#"{{ $d := sprig_dict }}{{ sprig_set $d "a" $d }}"#, "contains itself"),
        (r#"{{ $d := sprig_dict }}{{ sprig_merge $d (sprig_dict "a" (sprig_list $d $d)) }}"#, "contains itself"),
        (
            r#"{{ $x := sprig_repeat 9000000 "a" }}{{ range 99 }}{{ $_ := sprig_set sprig_dict $x 1 }}{{ end }}"#,
            "together",
        ),
        ("{{ containsAny (loop 100000) (loop 100000) }}", "steps"),
        (r#"{{ sprig_genCA "a" 9000000000 }}"#, "at most"),
        (r#"{{ (sprig_toDate "2006" "9999").AddDate 1 0 0 }}"#, "between the years"),
    ] {
        let error = render(text).unwrap_err();
        assert!(error.contains(message), "{text}: {error}");
    }
}

/// The server renders short templates while a request waits.
#[test]
fn short_templates_have_only_the_functions_of_go() {
    let of_go = "and or not eq ne lt le gt ge len index slice print println printf html js urlquery";
    let is_known = |name: &&str| Template::parse_short(&format!("{{{{ {name} }}}}"), &[]).is_ok();
    assert_eq!(function_names().filter(is_known).collect::<Vec<_>>().join(" "), of_go);
}

#[test]
fn slow_and_random_functions_need_a_host() {
    for call in [r#"sprig_bcrypt "a""#, "sprig_randInt 0 9", r#"sprig_genCA "a" 1"#, r#"sockaddr "GetPrivateIP""#] {
        let template = Template::parse(format!("{{{{ {call} }}}}"), Syntax::consul_template("t")).unwrap();
        let world = RenderContext { known: &|_| None, variable: &|_| None, now: UnixTime(0), strict: false };
        let Err(RenderError::Failed(error)) = template.render(&world).1 else { panic!("{call}") };
        assert!(error.reason.ends_with("not available here"), "{error}");
    }
}

#[test]
fn the_denylist_has_patterns() {
    for (pattern, is_denied) in [("sprig_*", true), ("*Upper", false), ("*_up*r", true), ("sprig_upper*r", false)] {
        let syntax = Syntax { denied: vec![pattern.into()], ..Syntax::consul_template("t") };
        assert_eq!(Template::parse("{{ sprig_upper `a` }}", syntax).is_err(), is_denied, "{pattern}");
    }
}

const ARGUMENTS: &[&str] = &[
    "0",
    "1",
    "7",
    "-1",
    "9223372036854775807",
    "-9223372036854775808",
    "1e308",
    "nil",
    "true",
    r#""""#,
    r#""é""#,
    r#""aÉ 1_É-ßx.%é/../ b""#,
    r#""-9223372036854775808""#,
    r#""1.2.3-a+b""#,
    r#""_2 .000 Z07:00 Jan 002""#,
    r#""-2562047h""#,
    r#"(base64Decode "/w==")"#,
    r#"(sprig_list 1 nil "a")"#,
    r#"(sprig_dict "a" sprig_dict)"#,
    r#"(sprig_toDate "2006" "9999")"#,
    r#"(sprig_semver "9223372036854775807")"#,
];

proptest! {
    #![proptest_config(ProptestConfig { cases: 48, rng_seed: proptest::test_runner::RngSeed::Fixed(1), ..ProptestConfig::default() })]

    /// No function panics, whatever its arguments are.
    #[test]
    fn no_arguments_cause_a_panic(arguments in proptest::collection::vec(select(ARGUMENTS), 3)) {
        // These take long for large numbers and valid arguments, and have their own tests.
        let slow = ["sprig_gen", "sprig_bcrypt", "sprig_htpasswd", "sprig_until", "sprig_seq"];
        let functions = function_names().filter(|name| !slow.iter().any(|start| name.starts_with(start)));
        let methods = ["Format", "Add", "AddDate", "Sub"].map(|name| format!("(sprig_toDate `` ``).{name}"));
        for name in functions.map(String::from).chain(methods) {
            for count in 1..=3 {
                let _ = render(&format!("{{{{ {name} {} }}}}", arguments[..count].join(" ")));
            }
        }
    }
}
