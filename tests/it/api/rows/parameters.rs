//! Rules on parameters judge a field as the description in its row says that it is read.

use holdfast_backend::logical::Operation;
use holdfast_backend::logical::route::{FieldKind, TextForm};
use holdfast_backend::policy::parameters::Parameters;
use holdfast_backend::policy::synonyms::names_of_field;
use serde_json::{Map, json};

use super::{assert_none, list_mounted_endpoints};

#[test]
fn rules_know_each_older_name_of_a_field() {
    let (mut faults, mut pairs) = (Vec::new(), 0);
    for place in list_mounted_endpoints() {
        for field in place.fields() {
            let about = field.about.to_lowercase();
            let phrases = ["old name of ", "older name of ", "oldest name of ", "older form of ", "same as "];
            let Some((_, rest)) = phrases.iter().find_map(|phrase| about.split_once(phrase)) else { continue };
            let words: Vec<&str> = rest.split(|c: char| !c.is_alphanumeric() && c != '_').collect();
            for newer in place.fields().filter(|newer| words.contains(&newer.name)) {
                pairs += 1;
                if !names_of_field(field.name, place.row.fields).contains(&newer.name) {
                    faults.push(format!("{}: SYNONYMS lacks {} and {}", place.pattern(), field.name, newer.name));
                }
            }
        }
    }
    assert_none(&faults);
    assert!(pairs > 30, "{pairs}");
}

#[test]
fn an_allowed_pattern_admits_no_further_element() {
    let mut faults = Vec::new();
    for place in list_mounted_endpoints() {
        for field in place.fields().filter(|field| field.text_form == TextForm::Line) {
            let rule = Parameters { allowed: [(field.name.into(), vec![json!("a*")])].into(), ..Parameters::default() };
            let data = Map::from_iter([(field.name.into(), json!("a,b"))]);
            let is_list =
                field.kind == FieldKind::List || field.kind == FieldKind::Text && field.about.contains("commas");
            if is_list && rule.permit_fields(Operation::Update, &data, None, place.row.fields) {
                faults.push(format!("{}: {}", place.pattern(), field.name));
            }
        }
    }
    assert_none(&faults);
}
