//! Comparisons such as `eq` and `lt`. As in Go, both values must have the same kind. Numbers from the server compare
//! with both texts and numbers.

use std::cmp::Ordering;

use super::run::Failure;
use super::value::Value;

/// Returns whether two values are equal.
pub fn are_equal(a: &Value, b: &Value) -> Result<bool, Failure> {
    match (a, b) {
        _ if a.is_nil() || b.is_nil() => Ok(a.is_nil() && b.is_nil()),
        (Value::Bool(a), Value::Bool(b)) => Ok(a == b),
        _ => Ok(compare_values(a, b)? == Some(Ordering::Equal)),
    }
}

/// Returns the order of two values; `None` if one of them is NaN.
pub fn compare_values(a: &Value, b: &Value) -> Result<Option<Ordering>, Failure> {
    match (a, b) {
        (Value::Int(a), Value::Int(b)) => Ok(Some(a.cmp(b))),
        (Value::Float(a), Value::Float(b)) => Ok(a.partial_cmp(b)),
        (Value::Text(a) | Value::Number(a), Value::Text(b) | Value::Number(b)) => Ok(Some(a.cmp(b))),
        (Value::Bytes(a), Value::Bytes(b)) => Ok(Some(a.cmp(b))),
        (Value::Text(a), Value::Bytes(b)) => Ok(Some(a.as_bytes().cmp(b))),
        (Value::Bytes(a), Value::Text(b)) => Ok(Some(a[..].cmp(b.as_bytes()))),
        (Value::Number(_), Value::Int(_) | Value::Float(_)) | (Value::Int(_) | Value::Float(_), Value::Number(_)) => {
            Ok(to_f64(a).partial_cmp(&to_f64(b)))
        }
        _ => Err(format!("{} and {} cannot be compared", a.kind(), b.kind()).into()),
    }
}

fn to_f64(value: &Value) -> f64 {
    match value.as_number() {
        Value::Int(number) => number as f64,
        Value::Float(number) => number,
        _ => f64::NAN,
    }
}

/// Returns whether two values have the same kind and the same contents, also within lists and maps.
pub fn are_deeply_equal(a: &Value, b: &Value) -> bool {
    match (a, b) {
        (Value::List(a), Value::List(b)) => {
            a.len() == b.len() && a.iter().zip(b.iter()).all(|(a, b)| are_deeply_equal(a, b))
        }
        (Value::Map(a), Value::Map(b)) => {
            a.keys().eq(b.keys()) && a.values().zip(b.values()).all(|(a, b)| are_deeply_equal(a, b))
        }
        (Value::Record(a), Value::Record(b)) => {
            a.name == b.name && a.fields.iter().zip(&b.fields).all(|(a, b)| are_deeply_equal(&a.1, &b.1))
        }
        _ => std::mem::discriminant(a) == std::mem::discriminant(b) && are_equal(a, b).is_ok_and(|same| same),
    }
}
