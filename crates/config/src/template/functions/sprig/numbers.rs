//! Numbers. Arguments of another kind are converted, and count as 0 if that is not possible.

use crate::template::Value;
use crate::template::functions::{ANY, Args, Function, Result, collect_list, function, strings};
use crate::template::print::shortest_digits;

pub const ALL: &[Function] = &[
    function("sprig_int", 1, 1, |_, a| Ok(to_i64(a.value(0)).into())),
    function("sprig_atoi", 1, 1, |_, a| Ok(Value::Int(a.value(0).to_text().parse().unwrap_or(0)))),
    function("sprig_toDecimal", 1, 1, |_, a| Ok(i64::from_str_radix(&a.value(0).to_text(), 8).unwrap_or(0).into())),
    function("sprig_float64", 1, 1, |_, a| Ok(Value::Float(to_f64(a.value(0))))),
    function("sprig_add1", 1, 1, |_, a| Ok(to_i64(a.value(0)).wrapping_add(1).into())),
    function("sprig_add", 0, ANY, |_, a| Ok(a.0.iter().map(to_i64).fold(0, i64::wrapping_add).into())),
    function("sprig_sub", 2, 2, |_, a| Ok(to_i64(a.value(0)).wrapping_sub(to_i64(a.value(1))).into())),
    function("sprig_mul", 1, ANY, |_, a| Ok(a.0.iter().map(to_i64).fold(1, i64::wrapping_mul).into())),
    function("sprig_div", 2, 2, |_, a| division_result(to_i64(a.value(0)).checked_div(to_i64(a.value(1))))),
    function("sprig_mod", 2, 2, |_, a| division_result(to_i64(a.value(0)).checked_rem(to_i64(a.value(1))))),
    function("sprig_max", 1, ANY, |_, a| Ok(a.0.iter().map(to_i64).max().unwrap_or_default().into())),
    function("sprig_min", 1, ANY, |_, a| Ok(a.0.iter().map(to_i64).min().unwrap_or_default().into())),
    function("sprig_add1f", 1, 1, |_, a| calculate(1.0, a.0, Decimal::add, |a, b| a + b)),
    function("sprig_addf", 0, ANY, |_, a| calculate(0.0, a.0, Decimal::add, |a, b| a + b)),
    function("sprig_subf", 1, ANY, |_, a| calculate(to_f64(a.value(0)), &a.0[1..], Decimal::subtract, |a, b| a - b)),
    function("sprig_mulf", 1, ANY, |_, a| calculate(1.0, a.0, Decimal::multiply, |a, b| a * b)),
    function("sprig_divf", 1, ANY, |_, a| calculate(to_f64(a.value(0)), &a.0[1..], Decimal::divide, |a, b| a / b)),
    function("sprig_maxf", 1, ANY, |_, a| Ok(Value::Float(a.0.iter().map(to_f64).fold(f64::NEG_INFINITY, f64::max)))),
    function("sprig_minf", 1, ANY, |_, a| Ok(Value::Float(a.0.iter().map(to_f64).fold(f64::INFINITY, f64::min)))),
    function("sprig_ceil", 1, 1, |_, a| Ok(Value::Float(to_f64(a.value(0)).ceil()))),
    function("sprig_floor", 1, 1, |_, a| Ok(Value::Float(to_f64(a.value(0)).floor()))),
    // The third argument is the fraction from which a number is rounded up. As in Sprig, negative numbers go down.
    function("sprig_round", 2, 3, |_, a| {
        let scale = 10_f64.powf(a.integer(1)? as f64);
        let scaled = to_f64(a.value(0)) * scale;
        let limit = if a.len() == 3 { to_f64(a.value(2)) } else { 0.5 };
        Ok(Value::Float(if scaled.fract() >= limit { scaled.ceil() } else { scaled.floor() } / scale))
    }),
    function("sprig_randInt", 2, 2, |machine, a| match (a.integer(0)?, a.integer(1)?) {
        (from, to) if from < to => {
            Ok(from.wrapping_add_unsigned(machine.host(1)?.entropy.random_below(to.abs_diff(from))).into())
        }
        _ => Err("the second number must be larger than the first".into()),
    }),
    function("sprig_until", 1, 1, |_, a| count(0, a.integer(0)?, a.integer(0)?.signum(), false)),
    function("sprig_untilStep", 3, 3, |_, a| count(a.integer(0)?, a.integer(1)?, a.integer(2)?, false)),
    function("sprig_seq", 0, ANY, |_, a| sequence(a)),
];

/// Converts a value to a whole number. A text is read like a number in Go's source: `0x10`, `010` and `1_000`.
pub fn to_i64(value: &Value) -> i64 {
    let text = match value {
        Value::Int(number) => return *number,
        Value::Float(number) => return *number as i64,
        Value::Bool(truth) => return i64::from(*truth),
        Value::Text(text) | Value::Number(text) => text.to_ascii_lowercase().replace('_', ""),
        _ => return 0,
    };
    let whole = text.trim_end_matches('0').strip_suffix('.').unwrap_or(&text);
    let (sign, digits) = whole.split_at(usize::from(whole.starts_with(['+', '-'])));
    let prefixes = [("0x", 16), ("0b", 2), ("0o", 8), ("0", 8)].into_iter();
    let mut prefixed = prefixes.filter_map(|(prefix, base)| Some((digits.strip_prefix(prefix)?, base)));
    let (digits, base) = prefixed.next().unwrap_or((digits, 10));
    i64::from_str_radix(&format!("{sign}0{digits}"), base).unwrap_or(0)
}

fn to_f64(value: &Value) -> f64 {
    match value {
        Value::Float(number) => *number,
        Value::Text(text) | Value::Number(text) => text.parse().unwrap_or(0.0),
        other => to_i64(other) as f64,
    }
}

fn division_result(result: Option<i64>) -> Result<Value> {
    result.map(Value::Int).ok_or_else(|| "division by zero".into())
}

/// Lists the numbers from `from` towards `to`. The list is empty if the step leads away from `to`.
fn count(from: i64, to: i64, step: i64, includes_end: bool) -> Result<Value> {
    let is_within = |number: &i64| step != 0 && (to.cmp(number) == step.cmp(&0) || (includes_end && *number == to));
    let numbers = std::iter::successors(Some(from), |number| number.checked_add(step));
    collect_list(numbers.take_while(is_within).map(Value::Int))
}

/// Returns the numbers that the command `seq` would print for `LAST`, `FIRST LAST` or `FIRST STEP LAST`, on one line.
fn sequence(a: Args<'_>) -> Result<Value> {
    let direction = |from: i64, to: i64| if to < from { -1 } else { 1 };
    let (from, step, to) = match (0..a.len()).map(|at| a.integer(at)).collect::<Result<Vec<i64>>>()?[..] {
        [to] => (1, direction(1, to), to),
        [from, to] => (from, direction(from, to), to),
        [from, step, to] => (from, step, to),
        _ => return Ok("".into()),
    };
    strings::join(" ", Args(&[count(from, to, step, true)?]).list(0)?)
}

/// Calculates with decimal numbers, so that 0.1 and 0.2 add up to 0.3. If they need too many digits, the calculation
/// uses floating-point numbers.
fn calculate(
    first: f64,
    others: &[Value],
    exact: fn(Decimal, Decimal) -> Option<Decimal>,
    approximate: fn(f64, f64) -> f64,
) -> Result<Value> {
    let mut others = others.iter().map(to_f64);
    let fallback = others.clone().fold(first, approximate);
    let decimal = Decimal::new(first).and_then(|first| others.try_fold(first, |a, b| exact(a, Decimal::new(b)?)));
    let result = decimal.and_then(|result| format!("{}e{}", result.digits, result.exponent).parse().ok());
    let result = Some(result.unwrap_or(fallback)).filter(|result| result.is_finite());
    result.map(Value::Float).ok_or_else(|| "division by zero, or a number that is too large".into())
}

/// The number `digits` times 10 to the power of `exponent`.
#[derive(Clone, Copy)]
struct Decimal {
    digits: i128,
    exponent: i32,
}

impl Decimal {
    /// Number of decimal places of a quotient.
    const PLACES: i32 = 16;

    fn new(number: f64) -> Option<Decimal> {
        let (text, first) = shortest_digits(number);
        let digits: i128 = text.parse().ok()?;
        let exponent = first + 1 - i32::try_from(text.len()).ok()?;
        Some(Decimal { digits: if number < 0.0 { -digits } else { digits }, exponent })
    }

    /// Returns the digits of the same number with a smaller exponent.
    fn digits_for(self, exponent: i32) -> Option<i128> {
        self.digits.checked_mul(10_i128.checked_pow(u32::try_from(self.exponent.checked_sub(exponent)?).ok()?)?)
    }

    fn add(self, other: Decimal) -> Option<Decimal> {
        let exponent = self.exponent.min(other.exponent);
        Some(Decimal { digits: self.digits_for(exponent)?.checked_add(other.digits_for(exponent)?)?, exponent })
    }

    fn subtract(self, other: Decimal) -> Option<Decimal> {
        self.add(Decimal { digits: -other.digits, ..other })
    }

    fn multiply(self, other: Decimal) -> Option<Decimal> {
        let (digits, exponent) = (self.digits.checked_mul(other.digits)?, self.exponent.checked_add(other.exponent)?);
        Some(Decimal { digits, exponent })
    }

    fn divide(self, other: Decimal) -> Option<Decimal> {
        // One more place is calculated, and decides the rounding.
        let scaled = Decimal { exponent: self.exponent + Decimal::PLACES + 1, ..self };
        let exponent = scaled.exponent.min(other.exponent);
        let longer = scaled.digits_for(exponent)?.checked_div(other.digits_for(exponent)?)?;
        Some(Decimal { digits: longer.checked_add(5 * longer.signum())? / 10, exponent: -Decimal::PLACES })
    }
}
