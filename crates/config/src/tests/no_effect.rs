//! The registration in Consul, and keys without an effect. Earlier releases start with any of these files.

use super::{env, parse, parse_with};

const BASE: &str = "storage \"inmem\" {}\nlistener \"tcp\" { tls_disable = true }\n";

fn with_consul(keys: &str) -> String {
    format!("{BASE}service_registration \"consul\" {{\n{keys}\n}}")
}

#[test]
fn the_address_of_consul_has_several_sources() {
    for (keys, variables, expected) in [
        ("", &[][..], "http://127.0.0.1:8500"),
        ("scheme = \"https\"", &[], "https://127.0.0.1:8500"),
        ("address = \"https://[::1]:1/\"\nscheme = \"http\"", &[], "https://[::1]:1"),
        ("", &[("CONSUL_HTTP_ADDR", "a:1"), ("CONSUL_HTTP_SSL", "true")], "https://a:1"),
        ("address = \"b:2\"", &[("CONSUL_HTTP_ADDR", "a:1")], "http://b:2"),
        ("address = \"unix:///run/consul\"", &[], "unix:///run/consul"),
    ] {
        let config = parse_with(&with_consul(keys), &env(variables)).unwrap();
        assert_eq!((config.consul.unwrap().address.as_str(), config.warnings), (expected, Vec::new()), "{keys}");
    }
    let config = parse(&with_consul("disable_registration = \"true\"")).unwrap();
    assert_eq!((config.consul, config.warnings), (None, Vec::new()));
    assert!(!format!("{:?}", parse(&with_consul("token = \"marked\"")).unwrap()).contains("marked"));
}

#[test]
fn a_faulty_consul_stanza_is_a_warning() {
    for keys in [
        "service = \"a b\"",
        "adress = \"a:1\"",
        "address = \"ftp://a\"",
        "check_timeout = \"1ms\"",
        "service_meta = \"a=b\"",
        "tls_cert_file = \"a\"",
    ] {
        let config = parse(&with_consul(keys)).unwrap();
        assert_eq!((config.consul, config.warnings.len()), (None, 1), "{keys}");
        assert!(config.warnings[0].ends_with("this node is not registered in Consul"), "{:?}", config.warnings);
    }
}

#[test]
fn a_key_that_is_turned_on_names_its_consequence() {
    let text =
        format!("{BASE}raw_storage_endpoint = true\nintrospection_endpoint = false\ncache_size = 5\nsentinel {{}}");
    let config = parse(&text).unwrap();
    assert_eq!(config.later.len(), 4);
    assert_eq!(
        config.consequences,
        [
            "vault.hcl:3: \"raw_storage_endpoint\": has no effect: sys/raw is not served",
            "vault.hcl:6: \"sentinel\": has no effect: Sentinel policies are not enforced",
        ]
    );
}

/// A key that gets an effect must leave its table.
#[test]
fn only_keys_without_an_effect_have_a_consequence() {
    use crate::consequences::{LISTENER, RAFT, TELEMETRY, TOP_LEVEL};
    let text = "TOP\nstorage \"raft\" {\npath = \"/a\"\nRAFT\n}\nlistener \"tcp\" {\ntls_disable = true\nLISTENER\n}\n\
                telemetry {\nTELEMETRY\n}";
    let tables = [("TOP", TOP_LEVEL), ("RAFT", RAFT), ("LISTENER", LISTENER), ("TELEMETRY", TELEMETRY)];
    for (place, table) in tables {
        for key in table.iter().flat_map(|(keys, _)| *keys) {
            let text = text.replace(place, &format!("{key} = \"1\""));
            let config = parse(&tables.iter().fold(text, |text, (other, _)| text.replace(other, ""))).unwrap();
            assert_eq!((config.later.len(), config.consequences.len()), (1, 1), "{key}");
        }
    }
}
