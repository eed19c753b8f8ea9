//! Host names with other letters than those of ASCII (RFC 5280, section 7.2). Certificates contain them in ASCII, encoded
//! by Punycode (RFC 3492).

/// Returns a host name or an email address with the ASCII form of each label: `xn--bcher-kva` for `bücher`.
pub(super) fn to_ascii(name: &str) -> String {
    if name.is_ascii() {
        return name.to_string();
    }
    let (user, host) = name.rsplit_once('@').map_or((None, name), |(user, host)| (Some(user), host));
    let host = host.split('.').map(|label| match label.is_ascii() || label.chars().count() > LABEL_MAX {
        true => label.to_string(),
        false => format!("xn--{}", encode_punycode(&label.to_lowercase())),
    });
    let host = host.collect::<Vec<_>>().join(".");
    user.map(|user| format!("{user}@{host}")).unwrap_or(host)
}

/// Maximum length of a label of a host name.
const LABEL_MAX: usize = 63;

const BASE: u32 = 36;
const DIGIT_MAX: u32 = 26;

/// Encodes a label (RFC 3492, section 6.3). The numbers fit, because the label is short.
fn encode_punycode(label: &str) -> String {
    let all: Vec<u32> = label.chars().map(u32::from).collect();
    let mut text: String = label.chars().filter(char::is_ascii).collect();
    let mut written = text.len() as u32;
    let plain = written;
    if plain > 0 {
        text.push('-');
    }
    let (mut next, mut delta, mut bias) = (128, 0, 72);
    while let Some(letter) = all.iter().copied().filter(|letter| *letter >= next).min() {
        delta += (letter - next) * (written + 1);
        for found in &all {
            if *found < letter {
                delta += 1;
            }
            if *found == letter {
                push_punycode_number(&mut text, delta, bias);
                bias = adapt_bias(delta, written + 1, written == plain);
                (delta, written) = (0, written + 1);
            }
        }
        delta += 1;
        next = letter + 1;
    }
    text
}

/// Writes a number with digits of variable weight.
fn push_punycode_number(text: &mut String, mut number: u32, bias: u32) {
    let digit = |value: u32| char::from_digit(if value < 26 { value + 10 } else { value - 26 }, BASE).unwrap_or('0');
    for step in (BASE..).step_by(BASE as usize) {
        let threshold = step.saturating_sub(bias).clamp(1, DIGIT_MAX);
        if number < threshold {
            break;
        }
        text.push(digit(threshold + (number - threshold) % (BASE - threshold)));
        number = (number - threshold) / (BASE - threshold);
    }
    text.push(digit(number));
}

/// Returns the bias for the next number (RFC 3492, section 6.1).
fn adapt_bias(delta: u32, written: u32, is_first: bool) -> u32 {
    let mut delta = if is_first { delta / 700 } else { delta / 2 };
    delta += delta / written;
    let mut steps = 0;
    while delta > (BASE - 1) * DIGIT_MAX / 2 {
        delta /= BASE - 1;
        steps += BASE;
    }
    steps + BASE * delta / (delta + 38)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Examples of RFC 3492, section 7.1, among others.
    #[test]
    fn names_with_other_letters_become_ascii() {
        for (name, expected) in [
            ("bücher.example", "xn--bcher-kva.example"),
            ("*.BÜCHER.example", "*.xn--bcher-kva.example"),
            ("ann@bücher.example", "ann@xn--bcher-kva.example"),
            ("ليهمابتكلموشعربي؟", "xn--egbpdaj6bu4bxfgehfvwxn"),
            ("他们为什么不说中文", "xn--ihqwcrb4cv8a8dqg056pqjye"),
            ("pročprostěnemluvíčesky", "xn--proprostnemluvesky-uyb24dma41a"),
            ("3年b組金八先生", "xn--3b-ww4c5e180e575a65lsy2b"),
            ("a.Example", "a.Example"),
        ] {
            assert_eq!(to_ascii(name), expected);
        }
    }
}
