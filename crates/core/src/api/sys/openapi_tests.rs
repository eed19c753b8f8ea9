use std::collections::BTreeSet;

use super::*;

fn system_document() -> Value {
    let mut document = Document::default();
    let place = MountLocation {
        prefix: "/sys/".into(),
        parameter: None,
        name: "sys".into(),
        tag: "system",
        is_system: true,
        path: "sys/".into(),
    };
    crate::api::sys::tests::endpoint_rows().for_each(|row| document.add_endpoint(&place, &row));
    document.finish(holdfast_base::VERSION)
}

/// Returns each operation of the document with its path and method.
fn operations(document: &Value) -> Vec<(String, String, Value)> {
    let mut all = Vec::new();
    for (path, item) in document["paths"].as_object().expect("paths") {
        for method in ["get", "post", "patch", "delete"] {
            if let Some(operation) = item.get(method) {
                all.push((path.clone(), method.to_string(), operation.clone()));
            }
        }
    }
    all
}

#[test]
fn all_operations_are_described() {
    let document = system_document();
    for row in crate::api::sys::tests::endpoint_rows() {
        assert!(row.about.ends_with('.'), "{}: {:?}", row.path, row.about);
        assert!(!row.verbs.is_empty(), "{}", row.path);
        let path = format!("/sys/{}", row.path.replace("...}", "}"));
        let item = &document["paths"][&path];
        for verb in &row.verbs {
            let method = match verb.operation {
                Operation::Read | Operation::List | Operation::Scan => "get",
                Operation::Update => "post",
                Operation::Patch => "patch",
                Operation::Delete => "delete",
                other => panic!("{path}: {other:?} is no verb of a table"),
            };
            assert!(item[method].is_object(), "{method} {path}");
            assert!(!verb.about.is_empty(), "{method} {path}");
        }
        for field in row.fields.iter().chain(row.verbs.iter().flat_map(|verb| verb.answer)) {
            assert!(!field.about.is_empty(), "{path}: {}", field.name);
        }
        let mut names = BTreeSet::new();
        for field in row.fields {
            assert!(names.insert(field.name), "{path}: {} twice", field.name);
        }
    }
}

#[test]
fn ids_are_unique_and_references_resolve() {
    let document = system_document();
    let mut ids = BTreeSet::new();
    for (path, method, operation) in operations(&document) {
        let id = operation["operationId"].as_str().expect("an id").to_string();
        assert!(ids.insert(id), "{method} {path}: {}", operation["operationId"]);
        assert!(operation["responses"]["default"].is_object(), "{method} {path}");
    }
    let text = document.to_string();
    let references = text.split("\"#/components/").skip(1).filter_map(|rest| rest.split('"').next());
    for reference in references {
        let mut at = &document["components"];
        for part in reference.split('/') {
            at = &at[part];
        }
        assert!(at.is_object(), "{reference}");
    }
}

#[test]
fn parameters_of_a_path_are_those_of_its_template() {
    for (path, item) in system_document()["paths"].as_object().expect("paths") {
        let named: BTreeSet<String> =
            path.split('/').filter_map(|part| Some(part.strip_prefix('{')?.strip_suffix('}')?.to_string())).collect();
        let given: BTreeSet<String> = (item["parameters"].as_array().into_iter().flatten())
            .map(|parameter| parameter["name"].as_str().unwrap_or_default().to_string())
            .collect();
        assert_eq!(named, given, "{path}");
    }
}

#[test]
fn names_are_made_of_words() {
    assert_eq!(to_kebab_case("auth/{path...}/tune"), "auth-path-tune");
    assert_eq!(to_camel_case("sys-read-mounts"), "SysReadMounts");
    assert_eq!(describe::pattern_to_regex("mounts/{path...}/tune"), "^mounts/(?P<path>.*)/tune$");
}

#[test]
fn operations_without_token_and_with_sudo_are_marked() {
    let document = system_document();
    assert_eq!(document["paths"]["/sys/seal-status"]["x-vault-unauthenticated"], true);
    assert_eq!(document["paths"]["/sys/seal-status"]["get"]["security"], json!([]));
    assert_eq!(document["paths"]["/sys/auth/{path}"]["x-vault-sudo"], true);
    assert!(document["paths"]["/sys/mounts/{path}"]["x-vault-sudo"].is_null());
}
