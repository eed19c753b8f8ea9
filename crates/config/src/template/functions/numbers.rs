//! Functions for numbers.

use super::super::run::make_list;
use super::super::value::Value;
use super::{Args, ELEMENTS_MAX, Function, Result, function};

pub const ALL: &[Function] = &[
    function("add", 2, 2, |_, a| apply_arithmetic(a, |a, b| Some(b.wrapping_add(a)), |a, b| b + a)),
    function("subtract", 2, 2, |_, a| apply_arithmetic(a, |a, b| Some(b.wrapping_sub(a)), |a, b| b - a)),
    function("multiply", 2, 2, |_, a| apply_arithmetic(a, |a, b| Some(b.wrapping_mul(a)), |a, b| b * a)),
    function("divide", 2, 2, |_, a| apply_arithmetic(a, |a, b| b.checked_div(a), |a, b| b / a)),
    function("modulo", 2, 2, |_, a| match (a.value(0).as_number(), a.value(1).as_number()) {
        (Value::Int(_), Value::Int(_)) => apply_arithmetic(a, |a, b| b.checked_rem(a), |_, b| b),
        _ => Err("expected two whole numbers".into()),
    }),
    function("minimum", 2, 2, |_, a| pick_number(a, |a, b| a < b)),
    function("maximum", 2, 2, |_, a| pick_number(a, |a, b| a > b)),
    function("loop", 1, 2, |_, a| {
        let number = |at| match a.value(at) {
            Value::Text(text) => text.parse().map_err(|_| "expected a whole number".into()),
            _ => a.integer(at),
        };
        let (from, to) = if a.len() == 1 { (0, number(0)?) } else { (number(0)?, number(1)?) };
        number_range(from, to).map(make_list)
    }),
    function("parseBool", 1, 1, |_, a| match a.text(0)? {
        "1" | "t" | "T" | "true" | "TRUE" | "True" => Ok(true.into()),
        "" | "0" | "f" | "F" | "false" | "FALSE" | "False" => Ok(false.into()),
        _ => Err("expected true or false".into()),
    }),
    function("parseFloat", 1, 1, |_, a| match a.text(0)? {
        "" => Ok(Value::Float(0.0)),
        text => text.parse().map(Value::Float).map_err(|_| "expected a number".into()),
    }),
    function("parseInt", 1, 1, |_, a| match a.text(0)? {
        "" => Ok(Value::Int(0)),
        text => text.parse().map(Value::Int).map_err(|_| "expected a whole number".into()),
    }),
    function("parseUint", 1, 1, |_, a| match a.text(0)? {
        "" => Ok(Value::Int(0)),
        text => match text.parse::<i64>() {
            Ok(number) if number >= 0 && !text.starts_with('+') => Ok(Value::Int(number)),
            _ => Err("expected a whole number that is not negative".into()),
        },
    }),
];

/// Returns the numbers from `from` up to, but without, `to`.
pub fn number_range(from: i64, to: i64) -> Result<Vec<Value>> {
    match to.saturating_sub(from) > ELEMENTS_MAX as i64 {
        true => Err(format!("more than {ELEMENTS_MAX} numbers").into()),
        false => Ok((from..to).map(Value::Int).collect()),
    }
}

fn apply_arithmetic(a: Args<'_>, whole: fn(i64, i64) -> Option<i64>, real: fn(f64, f64) -> f64) -> Result<Value> {
    match number_pair(a)? {
        (Value::Int(first), Value::Int(second)) => {
            whole(first, second).map(Value::Int).ok_or_else(|| "division by zero".into())
        }
        (first, second) => Ok(Value::Float(real(to_f64(&first), to_f64(&second)))),
    }
}

/// Returns the second number, unless the first is better. The result keeps its kind.
fn pick_number(a: Args<'_>, is_better: fn(f64, f64) -> bool) -> Result<Value> {
    let (first, second) = number_pair(a)?;
    Ok(if is_better(to_f64(&first), to_f64(&second)) { first } else { second })
}

fn number_pair(a: Args<'_>) -> Result<(Value, Value)> {
    let number = |at| match a.value(at).as_number() {
        number @ (Value::Int(_) | Value::Float(_)) => Ok(number),
        _ => a.type_error(at, "a number"),
    };
    Ok((number(0)?, number(1)?))
}

fn to_f64(number: &Value) -> f64 {
    match number {
        Value::Int(number) => *number as f64,
        Value::Float(number) => *number,
        _ => f64::NAN,
    }
}
