//! An id from a file ends with a line break. If a function got it so, a revocation would find nothing, and succeed.

use super::{assert_none, list_mounted_endpoints};

const IDS: [&str; 7] =
    ["accessor", "lease_id", "lease_ids", "secret_id", "secret_id_accessor", "token", "url_lease_id"];

#[test]
fn each_id_of_a_credential_or_a_lease_is_trimmed() {
    let (mut faults, mut found) = (Vec::new(), 0);
    for place in list_mounted_endpoints() {
        for field in place.row.fields.iter().filter(|field| IDS.contains(&field.name)) {
            found += 1;
            if !field.is_trimmed && !field.about.starts_with("Ignored") {
                faults.push(format!("{} of {}", field.name, place.pattern()));
            }
        }
    }
    assert_none(&faults);
    assert!(found >= 25, "only {found} ids were found");
}
