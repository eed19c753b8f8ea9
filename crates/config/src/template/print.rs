//! Formats values as Go's `fmt` does.

use super::run::{Failure, Interpreter};
use super::value::Value;
use super::{OUTPUT_MAX, functions};

/// Maximum width and precision in `printf`, as in Go.
const WIDTH_MAX: usize = 1_000_000;

/// Maximum precision of a fraction. Rust's formatter panics at about 65,535.
const FRACTION_DIGITS_MAX: usize = 65_000;

/// Numbers from 10 to this power on are written with an exponent.
const LARGE: i32 = 6;

/// Returns the text that an action writes.
pub fn format_output(value: &Value) -> Result<Vec<u8>, Failure> {
    value.check_present()?;
    match value {
        Value::Nil => Ok(b"<no value>".to_vec()),
        Value::Text(text) => Ok(text.as_bytes().to_vec()),
        value => {
            let mut out = Vec::new();
            write_value(value, &mut out);
            check_length(out.len())?;
            Ok(out)
        }
    }
}

/// Refuses a text that would be too long, before it is built.
pub fn check_length(bytes: usize) -> Result<(), Failure> {
    match bytes > OUTPUT_MAX {
        true => Err(format!("the result is larger than {} MiB", OUTPUT_MAX >> 20).into()),
        false => Ok(()),
    }
}

/// Formats a value as `%v` does.
pub fn write_value(value: &Value, out: &mut Vec<u8>) {
    match value {
        Value::Nil | Value::Absent(_) => out.extend_from_slice(b"<nil>"),
        Value::Bool(truth) => out.extend_from_slice(truth.to_string().as_bytes()),
        Value::Int(number) => out.extend_from_slice(number.to_string().as_bytes()),
        Value::Float(number) => out.extend_from_slice(format_float(*number).as_bytes()),
        Value::Number(text) | Value::Text(text) => out.extend_from_slice(text.as_bytes()),
        Value::Bytes(bytes) => out.extend_from_slice(bytes),
        Value::List(values) => {
            out.push(b'[');
            for (at, value) in values.iter().enumerate() {
                if at > 0 {
                    out.push(b' ');
                }
                write_value(value, out);
            }
            out.push(b']');
        }
        Value::Map(map) => {
            out.extend_from_slice(b"map[");
            for (at, (key, value)) in map.iter().enumerate() {
                if at > 0 {
                    out.push(b' ');
                }
                out.extend_from_slice(key.as_bytes());
                out.push(b':');
                write_value(value, out);
            }
            out.push(b']');
        }
        Value::Record(record) => {
            if let Some(text) = record.field("String") {
                return write_value(text, out);
            }
            out.push(b'{');
            for (at, (_, value)) in record.fields.iter().enumerate() {
                if at > 0 {
                    out.push(b' ');
                }
                write_value(value, out);
            }
            out.push(b'}');
        }
        Value::Scratch => {}
    }
}

/// Returns the shortest digits of a number, and the power of ten of the first digit.
pub fn shortest_digits(number: f64) -> (String, i32) {
    let text = format!("{:e}", number.abs());
    let (mantissa, exponent) = text.split_once('e').unwrap_or((&text, "0"));
    (mantissa.replace('.', ""), exponent.parse().unwrap_or(0))
}

/// Formats a number; with an exponent if the number is small, or at least 10 to the power of `large`.
fn format_general_float(number: f64, large: i32) -> String {
    if !number.is_finite() {
        return if number.is_nan() {
            "NaN"
        } else if number > 0.0 {
            "+Inf"
        } else {
            "-Inf"
        }
        .to_string();
    }
    let (digits, exponent) = shortest_digits(number);
    match exponent < -4 || exponent >= large {
        true => format_exponent(number, &digits, exponent),
        false => number.to_string(),
    }
}

/// Formats a number as `1.5e+06`. Go writes at least two digits of the exponent.
fn format_exponent(number: f64, digits: &str, exponent: i32) -> String {
    let sign = if number.is_sign_negative() { "-" } else { "" };
    let (first, rest) = digits.split_at(1);
    let point = if rest.is_empty() { "" } else { "." };
    let direction = if exponent < 0 { '-' } else { '+' };
    format!("{sign}{first}{point}{rest}e{direction}{:02}", exponent.abs())
}

/// Formats a number as actions and YAML do.
pub fn format_float(number: f64) -> String {
    format_general_float(number, LARGE)
}

/// Formats a number as Go's JSON does.
pub fn format_json_float(number: f64) -> String {
    let (digits, exponent) = shortest_digits(number);
    match !(-6..21).contains(&exponent) && number != 0.0 {
        true => format_exponent(number, &digits, exponent).replace("e-0", "e-"),
        false => number.to_string(),
    }
}

/// Joins values as `print` does: with a space between two values if neither is a string.
pub fn join_values(values: &[Value]) -> Result<Vec<u8>, Failure> {
    let mut out = Vec::new();
    let is_text = |value: &Value| matches!(value, Value::Text(_) | Value::Bytes(_) | Value::Number(_));
    for (at, value) in values.iter().enumerate() {
        if at > 0 && !is_text(value) && !is_text(&values[at - 1]) {
            out.push(b' ');
        }
        write_value(value, &mut out);
        check_length(out.len())?;
    }
    Ok(out)
}

/// Flags, width and precision between `%` and the letter.
#[derive(Default)]
struct FormatSpec {
    left: bool,
    plus: bool,
    sharp: bool,
    space: bool,
    zero: bool,
    width: usize,
    precision: Option<usize>,
}

/// Arguments of `printf`. A format may select them by number: `%[2]d`.
struct Arguments<'a> {
    values: &'a [Value],
    next: usize,
    picked: bool,
}

impl<'a> Arguments<'a> {
    fn next(&mut self) -> Option<&'a Value> {
        self.next += 1;
        self.values.get(self.next - 1)
    }

    /// Reads a number such as `[2]`, if there is one.
    fn consume_argument_index<'b>(&mut self, text: &'b str) -> &'b str {
        let number = text.strip_prefix('[').and_then(|rest| rest.split_once(']'));
        match number.and_then(|(number, rest)| Some((number.parse::<usize>().ok()?.checked_sub(1)?, rest))) {
            Some((at, rest)) => {
                (self.next, self.picked) = (at, true);
                rest
            }
            None => text,
        }
    }
}

/// Formats values as `printf` does.
pub fn sprintf(machine: &mut Interpreter<'_>, format: &str, values: &[Value]) -> Result<Vec<u8>, Failure> {
    let mut out = Vec::new();
    let mut arguments = Arguments { values, next: 0, picked: false };
    let mut rest = format;
    while let Some((before, after)) = rest.split_once('%') {
        out.extend_from_slice(before.as_bytes());
        let (form, after) = parse_format_spec(after, &mut arguments)?;
        let mut chars = after.chars();
        match chars.next() {
            None => out.extend_from_slice(b"%!(NOVERB)"),
            Some('%') => out.push(b'%'),
            Some(verb) => match arguments.next() {
                None => out.extend_from_slice(format!("%!{verb}(MISSING)").as_bytes()),
                Some(value) => {
                    let precision = form.precision.unwrap_or(0);
                    if "eEfFgG".contains(verb) && precision > FRACTION_DIGITS_MAX {
                        return Err(format!("the precision is larger than {FRACTION_DIGITS_MAX}").into());
                    }
                    // A format can use one argument many times.
                    machine.spend_bytes(form.width + precision + value.size_up_to(OUTPUT_MAX).unwrap_or(OUTPUT_MAX))?;
                    write_padded(&form, &format_verb(&form, verb, value), value, &mut out);
                }
            },
        }
        rest = chars.as_str();
        check_length(out.len())?;
    }
    out.extend_from_slice(rest.as_bytes());
    let extra = values.get(arguments.next..).filter(|extra| !extra.is_empty() && !arguments.picked);
    if let Some(extra) = extra {
        out.extend_from_slice(b"%!(EXTRA ");
        for (at, value) in extra.iter().enumerate() {
            if at > 0 {
                out.extend_from_slice(b", ");
            }
            write_type_and_value(value, &mut out);
        }
        out.push(b')');
    }
    check_length(out.len())?;
    Ok(out)
}

fn parse_format_spec<'a>(text: &'a str, arguments: &mut Arguments<'_>) -> Result<(FormatSpec, &'a str), Failure> {
    let mut form = FormatSpec::default();
    let mut rest = text;
    loop {
        match rest.as_bytes().first() {
            Some(b'-') => form.left = true,
            Some(b'+') => form.plus = true,
            Some(b'#') => form.sharp = true,
            Some(b' ') => form.space = true,
            Some(b'0') => form.zero = true,
            _ => break,
        }
        rest = &rest[1..];
    }
    let mut number = |rest: &'a str| -> Result<(Option<usize>, &'a str), Failure> {
        let rest = arguments.consume_argument_index(rest);
        let (found, rest) = match rest.strip_prefix('*') {
            Some(after) => match arguments.next() {
                Some(Value::Int(width)) => (usize::try_from(*width).ok(), after),
                _ => return Err("the width for \"*\" is not a whole number".into()),
            },
            None => {
                let (digits, after) = rest.split_at(rest.find(|c: char| !c.is_ascii_digit()).unwrap_or(rest.len()));
                (if digits.is_empty() { None } else { Some(digits.parse().unwrap_or(usize::MAX)) }, after)
            }
        };
        match found {
            Some(width) if width > WIDTH_MAX => Err(format!("the width is larger than {WIDTH_MAX}").into()),
            found => Ok((found, rest)),
        }
    };
    let (width, after) = number(rest)?;
    (form.width, rest) = (width.unwrap_or(0), after);
    if let Some(after) = rest.strip_prefix('.') {
        let (precision, after) = number(after)?;
        (form.precision, rest) = (Some(precision.unwrap_or(0)), after);
    }
    Ok((form, arguments.consume_argument_index(rest)))
}

fn write_padded(form: &FormatSpec, text: &[u8], value: &Value, out: &mut Vec<u8>) {
    let length = String::from_utf8_lossy(text).chars().count();
    let missing = form.width.saturating_sub(length);
    let is_number = matches!(value, Value::Int(_) | Value::Float(_) | Value::Number(_));
    if form.left {
        out.extend_from_slice(text);
        out.extend(std::iter::repeat_n(b' ', missing));
    } else if form.zero && is_number {
        // Put the zeros after the sign.
        let signs = usize::from(text.first().is_some_and(|byte| b"+- ".contains(byte)));
        out.extend_from_slice(&text[..signs]);
        out.extend(std::iter::repeat_n(b'0', missing));
        out.extend_from_slice(&text[signs..]);
    } else {
        out.extend(std::iter::repeat_n(if form.zero { b'0' } else { b' ' }, missing));
        out.extend_from_slice(text);
    }
}

fn format_verb(form: &FormatSpec, verb: char, value: &Value) -> Vec<u8> {
    if verb == 'T' {
        return go_type_name(value).as_bytes().to_vec();
    }
    if let (Value::Record(record), 's' | 'q') = (value, verb)
        && let Some(text) = record.field("String")
    {
        return format_verb(form, verb, text);
    }
    if let (Value::List(values), 's' | 'd' | 'q' | 'x' | 'X' | 'f' | 't') = (value, verb) {
        let parts: Vec<Vec<u8>> = values.iter().map(|value| format_verb(form, verb, value)).collect();
        return [b"[", parts.join(&b' ').as_slice(), b"]"].concat();
    }
    let number = match (verb, value) {
        ('d' | 'b' | 'o' | 'c' | 'U' | 'e' | 'E' | 'f' | 'F' | 'g' | 'G', Value::Number(_)) => value.as_number(),
        _ => value.clone(),
    };
    let signed = |negative: bool, digits: String| {
        let sign = if negative {
            "-"
        } else if form.plus {
            "+"
        } else if form.space {
            " "
        } else {
            ""
        };
        format!("{sign}{digits}").into_bytes()
    };
    let whole = |number: i64, digits: String| {
        let zeros = form.precision.unwrap_or(0).saturating_sub(digits.len());
        signed(number < 0, format!("{}{digits}", "0".repeat(zeros)))
    };
    match (verb, &number) {
        ('v', Value::Int(number)) | ('d', Value::Int(number)) => whole(*number, number.unsigned_abs().to_string()),
        ('v', Value::Text(text)) if form.sharp => quote_like_go(text.as_bytes()).into_bytes(),
        ('v', Value::Float(number)) => signed(*number < 0.0, format_float(number.abs())),
        ('s' | 'v', Value::Text(_) | Value::Number(_) | Value::Bytes(_)) => {
            let mut out = Vec::new();
            write_value(value, &mut out);
            match form.precision {
                Some(length) => String::from_utf8_lossy(&out).chars().take(length).collect::<String>().into_bytes(),
                None => out,
            }
        }
        ('v', _) => {
            let mut out = Vec::new();
            write_value(value, &mut out);
            out
        }
        ('q', Value::Text(text) | Value::Number(text)) if form.sharp && !text.contains('`') => {
            format!("`{text}`").into_bytes()
        }
        ('q', Value::Text(text) | Value::Number(text)) => quote_like_go(text.as_bytes()).into_bytes(),
        ('q', Value::Bytes(bytes)) => quote_like_go(bytes).into_bytes(),
        ('q', Value::Int(n)) => format!("'{}'", int_to_char(*n)).into_bytes(),
        ('x', Value::Text(text) | Value::Number(text)) => hex::encode(text.as_bytes()).into_bytes(),
        ('X', Value::Text(text) | Value::Number(text)) => hex::encode_upper(text.as_bytes()).into_bytes(),
        ('x', Value::Bytes(bytes)) => hex::encode(bytes).into_bytes(),
        ('X', Value::Bytes(bytes)) => hex::encode_upper(bytes).into_bytes(),
        ('x', Value::Int(n)) => whole(*n, format!("{}{:x}", if form.sharp { "0x" } else { "" }, n.unsigned_abs())),
        ('X', Value::Int(n)) => whole(*n, format!("{}{:X}", if form.sharp { "0X" } else { "" }, n.unsigned_abs())),
        ('o', Value::Int(n)) => whole(*n, format!("{}{:o}", if form.sharp { "0" } else { "" }, n.unsigned_abs())),
        ('b', Value::Int(n)) => whole(*n, format!("{:b}", n.unsigned_abs())),
        ('U', Value::Int(n)) => format!("U+{n:04X}").into_bytes(),
        ('c', Value::Int(n)) => int_to_char(*n).to_string().into_bytes(),
        ('t', Value::Bool(truth)) => truth.to_string().into_bytes(),
        ('f' | 'F', Value::Float(number)) => {
            signed(*number < 0.0, format!("{:.*}", form.precision.unwrap_or(6), number.abs()))
        }
        ('e' | 'E', Value::Float(number)) => {
            let text = format!("{:.*e}", form.precision.unwrap_or(6), number.abs());
            let (mantissa, exponent) = text.split_once('e').unwrap_or((&text, "0"));
            let exponent: i32 = exponent.parse().unwrap_or(0);
            let direction = if exponent < 0 { '-' } else { '+' };
            let text = format!("{mantissa}e{direction}{:02}", exponent.abs());
            signed(*number < 0.0, if verb == 'E' { text.to_uppercase() } else { text })
        }
        ('g' | 'G', Value::Float(number)) => {
            // Round to the given number of digits, then use the shortest form.
            let rounded = match form.precision {
                Some(digits) => format!("{:.*e}", digits.max(1) - 1, number.abs()).parse().unwrap_or(*number),
                None => number.abs(),
            };
            let large = form.precision.map_or(LARGE, |digits| i32::try_from(digits.max(1)).unwrap_or(i32::MAX));
            let text = format_general_float(rounded, large);
            signed(*number < 0.0, if verb == 'G' { text.to_uppercase() } else { text })
        }
        _ => {
            let mut out = format!("%!{verb}(").into_bytes();
            write_type_and_value(value, &mut out);
            out.push(b')');
            out
        }
    }
}

fn int_to_char(number: i64) -> char {
    u32::try_from(number).ok().and_then(char::from_u32).unwrap_or(char::REPLACEMENT_CHARACTER)
}

/// Formats type and value as `int=5`, for the text that `printf` writes for a wrong letter.
fn write_type_and_value(value: &Value, out: &mut Vec<u8>) {
    if !matches!(value, Value::Nil) {
        out.extend_from_slice(go_type_name(value).as_bytes());
        out.push(b'=');
    }
    write_value(value, out);
}

/// Returns the name of the matching Go type.
pub fn go_type_name(value: &Value) -> &'static str {
    match value {
        Value::Nil | Value::Absent(_) | Value::Scratch => "<nil>",
        Value::Bool(_) => "bool",
        Value::Int(_) => "int",
        Value::Float(_) => "float64",
        Value::Number(_) => "json.Number",
        Value::Text(_) | Value::Bytes(_) => "string",
        Value::List(_) => "[]interface {}",
        Value::Map(_) => "map[string]interface {}",
        Value::Record(record) => match record.name {
            "a secret" => "*dependency.Secret",
            functions::TIME => "time.Time",
            functions::DURATION => "time.Duration",
            functions::VERSION => "*semver.Version",
            functions::CERTIFICATE => "sprig.certificate",
            name => name,
        },
    }
}

/// Quotes a string, with Go's escapes.
pub fn quote_like_go(bytes: &[u8]) -> String {
    let mut out = String::from("\"");
    for chunk in bytes.utf8_chunks() {
        for c in chunk.valid().chars() {
            match c {
                '"' => out.push_str("\\\""),
                '\\' => out.push_str("\\\\"),
                '\x07' => out.push_str("\\a"),
                '\x08' => out.push_str("\\b"),
                '\x0c' => out.push_str("\\f"),
                '\n' => out.push_str("\\n"),
                '\r' => out.push_str("\\r"),
                '\t' => out.push_str("\\t"),
                '\x0b' => out.push_str("\\v"),
                c if c.is_ascii_control() => out.push_str(&format!("\\x{:02x}", u32::from(c))),
                c if c.is_control() || (c.is_whitespace() && c != ' ') => {
                    out.push_str(&format!("\\u{:04x}", u32::from(c)));
                }
                c => out.push(c),
            }
        }
        for byte in chunk.invalid() {
            out.push_str(&format!("\\x{byte:02x}"));
        }
    }
    out.push('"');
    out
}
