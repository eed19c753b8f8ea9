//! Parses HCL into the tree.

use super::scan::{Grammar, Scanner};
use super::{Body, Item, MAX_DEPTH, Node, SyntaxError, Value};

pub(super) fn parse(text: &str, grammar: Grammar) -> Result<Body, SyntaxError> {
    let mut scanner = Scanner::new(text);
    scanner.grammar = grammar;
    parse_body(&mut scanner, 0)
}

/// Parses items up to the end of the text, or for `depth` > 0 through the closing brace.
fn parse_body(scanner: &mut Scanner<'_>, depth: usize) -> Result<Body, SyntaxError> {
    if depth > MAX_DEPTH {
        return Err(scanner.error(format!("nested deeper than {MAX_DEPTH}")));
    }
    let mut body = Body::default();
    loop {
        skip_space(scanner)?;
        match scanner.peek() {
            None if depth == 0 => return Ok(body),
            None => return Err(scanner.error("object expected closing brace, got the end of the text")),
            Some('}') if depth > 0 => {
                scanner.next();
                return Ok(body);
            }
            Some(_) => {}
        }
        body.items.push(parse_item(scanner, depth)?);
        skip_space(scanner)?;
        scanner.consume(',');
    }
}

fn parse_item(scanner: &mut Scanner<'_>, depth: usize) -> Result<Item, SyntaxError> {
    let line = scanner.line();
    let mut keys = vec![parse_key(scanner)?];
    loop {
        skip_space(scanner)?;
        let at = scanner.clone();
        match scanner.peek() {
            Some('=') if keys.len() > 1 => {
                return Err(at.error("a block with a label must start with a brace, not with an equals sign"));
            }
            Some('=') => {
                scanner.next();
                skip_space(scanner)?;
                return Ok(Item { keys, value: parse_value(scanner, depth + 1)?, line });
            }
            Some('{') => {
                let start = scanner.line();
                scanner.next();
                let value = Node { value: Value::Object(parse_body(scanner, depth + 1)?), line: start };
                return Ok(Item { keys, value, line });
            }
            _ => keys.push(parse_key(scanner)?),
        }
    }
}

fn parse_key(scanner: &mut Scanner<'_>) -> Result<String, SyntaxError> {
    match scanner.peek() {
        Some('"') => {
            scanner.next();
            scanner.scan_string()
        }
        Some(c) if c.is_alphabetic() || c == '_' => Ok(scanner.take_while(is_identifier_char).to_string()),
        _ => Err(scanner.error(format!("expected a key, an equals sign or a brace, got {}", scanner.describe_next()))),
    }
}

fn parse_value(scanner: &mut Scanner<'_>, depth: usize) -> Result<Node, SyntaxError> {
    let line = scanner.line();
    let value = match scanner.peek() {
        Some('"') => {
            scanner.next();
            Value::Text(scanner.scan_string()?)
        }
        Some('{') => {
            scanner.next();
            Value::Object(parse_body(scanner, depth)?)
        }
        Some('[') => {
            scanner.next();
            Value::List(parse_list(scanner, depth)?)
        }
        Some('.') if scanner.grammar == Grammar::Full => scanner.scan_number()?,
        Some('<') => parse_heredoc(scanner)?,
        Some(c) if c.is_ascii_digit() || c == '-' => scanner.scan_number()?,
        Some(c) if c.is_alphabetic() || c == '_' => {
            let at = scanner.clone();
            match scanner.take_while(is_identifier_char) {
                "true" => Value::Bool(true),
                "false" => Value::Bool(false),
                word => return Err(at.error(format!("expected a value, got the bare word {word:?} (quotes missing?)"))),
            }
        }
        _ => return Err(scanner.error(format!("expected a value, got {}", scanner.describe_next()))),
    };
    Ok(Node { value, line })
}

/// Parses elements through the closing bracket.
fn parse_list(scanner: &mut Scanner<'_>, depth: usize) -> Result<Vec<Node>, SyntaxError> {
    if depth > MAX_DEPTH {
        return Err(scanner.error(format!("nested deeper than {MAX_DEPTH}")));
    }
    let mut nodes = Vec::new();
    loop {
        skip_space(scanner)?;
        if scanner.consume(']') {
            return Ok(nodes);
        }
        nodes.push(parse_value(scanner, depth + 1)?);
        skip_space(scanner)?;
        if !scanner.consume(',') && scanner.peek() != Some(']') {
            return Err(scanner
                .error(format!("error parsing list, expected comma or list end, got {}", scanner.describe_next())));
        }
    }
}

/// Parses a here-document: `<<WORD`, lines, `WORD`. With `<<-`, removes the indentation of the closing
/// line from each line.
fn parse_heredoc(scanner: &mut Scanner<'_>) -> Result<Value, SyntaxError> {
    let start = scanner.clone();
    if !scanner.rest().starts_with("<<") {
        return Err(start.error(format!("expected a value, got {}", start.describe_next())));
    }
    scanner.take_while(|c| c == '<');
    let indented = scanner.consume('-');
    let word = scanner.take_while(|c| c != '\n').trim_end_matches('\r');
    if word.is_empty() || !scanner.consume('\n') {
        return Err(start.error("heredoc anchor not found"));
    }
    let mut lines = Vec::new();
    loop {
        let line = scanner.take_while(|c| c != '\n');
        if scanner.grammar == Grammar::Full && line.trim_start() == word {
            return Ok(Value::Text(join_heredoc(&lines, &line[..line.len() - word.len()], indented)));
        }
        if line.trim() == word && (indented || line.starts_with(word)) {
            let margin = &line[..line.len() - line.trim_start().len()];
            let cut = |line: &&str| line.strip_prefix(margin).unwrap_or(line).to_string();
            let text = lines.iter().map(cut).map(|line| line + "\n").collect();
            return Ok(Value::Text(text));
        }
        lines.push(line);
        if !scanner.consume('\n') {
            return Err(start.error("heredoc not terminated"));
        }
    }
}

/// `margin` is the indentation of the closing line. With `<<-` it is removed only if every line has it, including the
/// empty ones. With `<<` it ends the text.
fn join_heredoc(lines: &[&str], margin: &str, indented: bool) -> String {
    let cut = if indented && lines.iter().all(|line| line.starts_with(margin)) { margin.len() } else { 0 };
    lines.iter().flat_map(|line| [&line[cut..], "\n"]).chain((!indented).then_some(margin)).collect()
}

fn skip_space(scanner: &mut Scanner<'_>) -> Result<(), SyntaxError> {
    loop {
        scanner.take_while(char::is_whitespace);
        let rest = scanner.rest();
        if rest.starts_with('#') || rest.starts_with("//") {
            scanner.take_while(|c| c != '\n');
        } else if rest.starts_with("/*") {
            let start = scanner.clone();
            scanner.next();
            scanner.next();
            while !scanner.rest().starts_with("*/") {
                scanner.next().ok_or_else(|| start.error("comment not terminated"))?;
            }
            scanner.next();
            scanner.next();
        } else {
            return Ok(());
        }
    }
}

fn is_identifier_char(c: char) -> bool {
    c.is_alphanumeric() || matches!(c, '_' | '-' | '.')
}
