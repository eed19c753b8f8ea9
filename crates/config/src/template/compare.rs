//! Comparisons such as `eq` and `lt`. As in Go, both values must have the same kind. Numbers from the server compare
//! with both texts and numbers.

use std::cmp::Ordering;

use super::run::Failure;
use super::value::Value;

/// Returns whether two values are equal.
pub fn are_equal(a: &Value, b: &Value) -> Result<bool, Failure> {
    match (a, b) {
        (Value::Nil, _) | (_, Value::Nil) => Ok(matches!((a, b), (Value::Nil, Value::Nil))),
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
