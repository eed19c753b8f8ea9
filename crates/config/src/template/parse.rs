//! Parses tokens into a tree. Detects all errors that do not depend on data, such as undefined names and
//! blocks without an end.

use std::collections::BTreeMap;

use super::scan::{Token, TokenKind};
use super::tree::{Branches, Command, Node, Operand, Pipeline};
use super::value::Value;
use super::{Error, Syntax, functions};

/// Maximum nesting of blocks and parentheses.
const DEPTH_MAX: usize = 40;

/// Templates by name. The file's own template has an empty name.
pub type Templates = BTreeMap<String, Vec<Node>>;

struct Parser<'a> {
    syntax: &'a Syntax,
    tokens: std::iter::Peekable<std::vec::IntoIter<Token>>,
    line: u32,
    /// Variables in scope, innermost last.
    variables: Vec<String>,
    /// Number of enclosing `range` blocks.
    loops: usize,
    depth: usize,
    templates: Templates,
}

#[derive(PartialEq, Eq)]
enum BlockEnd {
    End,
    Else,
    Text,
}

/// Parses all templates of a file.
pub fn parse(tokens: Vec<Token>, syntax: &Syntax) -> Result<Templates, Error> {
    let variables = vec!["$".to_string()];
    let tokens = tokens.into_iter().peekable();
    let mut parser = Parser { syntax, tokens, line: 1, variables, loops: 0, depth: 0, templates: Templates::new() };
    let (nodes, ended) = parser.parse_block(true)?;
    match ended {
        BlockEnd::Text => {}
        BlockEnd::End => return parser.error("\"end\" without a block"),
        BlockEnd::Else => return parser.error("\"else\" without an \"if\", \"with\" or \"range\""),
    }
    parser.templates.insert(String::new(), nodes);
    Ok(parser.templates)
}

impl Parser<'_> {
    fn error<T>(&self, reason: impl Into<String>) -> Result<T, Error> {
        Err(self.syntax.error(self.line, reason))
    }

    fn next(&mut self) -> TokenKind {
        match self.tokens.next() {
            Some(token) => {
                self.line = token.line;
                token.kind
            }
            None => TokenKind::End,
        }
    }

    fn peek(&mut self) -> &TokenKind {
        self.tokens.peek().map_or(&TokenKind::End, |token| &token.kind)
    }

    /// Consumes the next token if it is this word.
    fn consume_word(&mut self, wanted: &str) -> bool {
        let found = matches!(self.peek(), TokenKind::Word(word) if word == wanted);
        if found {
            self.next();
        }
        found
    }

    fn expect_close(&mut self) -> Result<(), Error> {
        match self.next() {
            TokenKind::Close => Ok(()),
            other => self.error(format!("unexpected {}", other.describe())),
        }
    }

    /// Runs `read` one level deeper, and checks the nesting.
    fn with_nesting<T>(&mut self, read: impl FnOnce(&mut Self) -> Result<T, Error>) -> Result<T, Error> {
        if self.depth == DEPTH_MAX {
            return self.error(format!("blocks and parentheses are nested more than {DEPTH_MAX} deep"));
        }
        self.depth += 1;
        let result = read(self);
        self.depth -= 1;
        result
    }

    /// Parses nodes up to an `end`, an `else` or the end of the file. Leaves the rest of the `else` to the caller.
    fn parse_block(&mut self, is_file: bool) -> Result<(Vec<Node>, BlockEnd), Error> {
        let mut nodes = Vec::new();
        loop {
            match self.next() {
                TokenKind::Text(text) => nodes.push(Node::Text(text.into())),
                TokenKind::End => return Ok((nodes, BlockEnd::Text)),
                TokenKind::Open => {
                    let word = match self.peek() {
                        TokenKind::Word(word) => word.clone(),
                        _ => String::new(),
                    };
                    if !is_keyword(&word) {
                        nodes.push(self.parse_action()?);
                        continue;
                    }
                    self.next();
                    match word.as_str() {
                        "end" => {
                            self.expect_close()?;
                            return Ok((nodes, BlockEnd::End));
                        }
                        "else" => return Ok((nodes, BlockEnd::Else)),
                        "define" if is_file => self.parse_define()?,
                        "define" => return self.error("\"define\" is not allowed within a block"),
                        _ => nodes.push(self.with_nesting(|parser| parser.parse_keyword(&word))?),
                    }
                }
                other => return self.error(format!("unexpected {}", other.describe())),
            }
        }
    }

    fn parse_action(&mut self) -> Result<Node, Error> {
        let pipeline = self.parse_pipeline(false)?;
        self.expect_close()?;
        Ok(Node::Action(pipeline))
    }

    fn parse_keyword(&mut self, word: &str) -> Result<Node, Error> {
        match word {
            "if" | "with" => {
                let known = self.variables.len();
                let branches = self.parse_branches(word)?;
                self.variables.truncate(known);
                Ok(if word == "if" { Node::If(branches) } else { Node::With(branches) })
            }
            "range" => self.parse_range(),
            "template" => {
                let (line, name) = (self.line, self.parse_name("template")?);
                let data =
                    if matches!(self.peek(), TokenKind::Close) { None } else { Some(self.parse_pipeline(false)?) };
                self.expect_close()?;
                Ok(Node::Template(line, name, data))
            }
            "block" => {
                let (line, name) = (self.line, self.parse_name("block")?);
                let data = self.parse_pipeline(false)?;
                self.expect_close()?;
                let nodes = self.parse_template_body("block")?;
                self.templates.insert(name.clone(), nodes);
                Ok(Node::Template(line, name, Some(data)))
            }
            _ => {
                if self.loops == 0 {
                    return self.error(format!("{word:?} outside of a \"range\""));
                }
                self.expect_close()?;
                Ok(if word == "break" { Node::Break } else { Node::Continue })
            }
        }
    }

    /// Parses the rest of an `if` or `with`, through its `end`.
    fn parse_branches(&mut self, word: &str) -> Result<Branches, Error> {
        let (begin, mut arms) = (self.line, Vec::new());
        loop {
            let condition = self.parse_pipeline(false)?;
            self.expect_close()?;
            let known = self.variables.len();
            let (nodes, ended) = self.parse_block(false)?;
            self.variables.truncate(known);
            arms.push((condition, nodes));
            let goes_on = match ended {
                BlockEnd::Else => self.consume_word(word),
                ended => {
                    self.expect_end(&ended, word, begin)?;
                    return Ok(Branches { arms, otherwise: Vec::new() });
                }
            };
            if !goes_on {
                return Ok(Branches { arms, otherwise: self.parse_else(word, begin)? });
            }
        }
    }

    /// Parses the rest of a last `else`, through its `end`.
    fn parse_else(&mut self, word: &str, begin: u32) -> Result<Vec<Node>, Error> {
        self.expect_close()?;
        let known = self.variables.len();
        let (nodes, ended) = self.parse_block(false)?;
        self.variables.truncate(known);
        self.expect_end(&ended, word, begin)?;
        Ok(nodes)
    }

    fn expect_end(&self, ended: &BlockEnd, word: &str, begin: u32) -> Result<(), Error> {
        match ended {
            BlockEnd::End => Ok(()),
            BlockEnd::Else => self.error(format!("a second \"else\" for the {word:?} in line {begin}")),
            BlockEnd::Text => Err(self.syntax.error(begin, format!("{word:?} has no \"end\""))),
        }
    }

    fn parse_range(&mut self) -> Result<Node, Error> {
        let (begin, known) = (self.line, self.variables.len());
        let over = self.parse_pipeline(true)?;
        self.expect_close()?;
        self.loops += 1;
        let result = self.parse_block(false);
        self.loops -= 1;
        let (nodes, ended) = result?;
        let otherwise = match ended {
            BlockEnd::Else => self.parse_else("range", begin)?,
            ended => {
                self.expect_end(&ended, "range", begin)?;
                Vec::new()
            }
        };
        self.variables.truncate(known);
        Ok(Node::Range(over, nodes, otherwise))
    }

    fn parse_define(&mut self) -> Result<(), Error> {
        let name = self.parse_name("define")?;
        self.expect_close()?;
        let nodes = self.with_nesting(|parser| parser.parse_template_body("define"))?;
        self.templates.insert(name, nodes);
        Ok(())
    }

    /// Parses the block of a named template, which does not see the surrounding variables.
    fn parse_template_body(&mut self, word: &str) -> Result<Vec<Node>, Error> {
        let begin = self.line;
        let around = std::mem::replace(&mut self.variables, vec!["$".to_string()]);
        let loops = std::mem::take(&mut self.loops);
        let (nodes, ended) = self.parse_block(false)?;
        (self.variables, self.loops) = (around, loops);
        self.expect_end(&ended, word, begin)?;
        Ok(nodes)
    }

    fn parse_name(&mut self, word: &str) -> Result<String, Error> {
        match self.next() {
            TokenKind::Literal(Value::Text(name)) => Ok(name.to_string()),
            other => self.error(format!("{word:?} needs a name in quotes, not {}", other.describe())),
        }
    }

    /// Parses a pipeline up to a closing delimiter or parenthesis, and leaves that for the caller.
    fn parse_pipeline(&mut self, is_range: bool) -> Result<Pipeline, Error> {
        let (variables, assigns, first) = self.parse_assignment(is_range)?;
        let line = self.line;
        let mut commands = Vec::new();
        let mut next = first;
        loop {
            let (command, goes_on) = self.parse_command(next.take())?;
            if !commands.is_empty() && matches!(command.operands[0], Operand::Value(_) | Operand::Dot) {
                return self.error("\"|\" must be followed by a function");
            }
            commands.push(command);
            if !goes_on {
                break;
            }
        }
        if !assigns {
            // The variables are in scope only after this pipeline.
            self.variables.extend(variables.iter().cloned());
        }
        Ok(Pipeline { line, variables, assigns, commands })
    }

    /// Parses the variables before `:=` or `=`. Returns a variable that is not assigned as the first
    /// operand of the command.
    fn parse_assignment(&mut self, is_range: bool) -> Result<(Vec<String>, bool, Option<Operand>), Error> {
        let mut variables: Vec<String> = Vec::new();
        while let TokenKind::Variable(name) = self.peek() {
            let name = name.clone();
            self.next();
            let declares = match self.peek() {
                TokenKind::Declare => true,
                TokenKind::Assign => false,
                TokenKind::Comma if is_range && variables.is_empty() => {
                    self.next();
                    variables.push(name);
                    continue;
                }
                _ if variables.is_empty() => return Ok((variables, false, Some(self.resolve_variable(name)?))),
                other => {
                    let shown = other.describe();
                    return self.error(format!("unexpected {shown}"));
                }
            };
            self.next();
            variables.push(name);
            if !declares {
                for name in &variables {
                    self.resolve_variable(name.clone())?;
                }
            }
            return Ok((variables, !declares, None));
        }
        match variables.is_empty() {
            true => Ok((variables, false, None)),
            false => self.error("\",\" must be followed by a variable"),
        }
    }

    fn resolve_variable(&self, name: String) -> Result<Operand, Error> {
        match self.variables.contains(&name) {
            true => Ok(Operand::Variable(name)),
            false => self.error(format!("undefined variable {name}")),
        }
    }

    /// Parses a command. Returns whether another command follows.
    fn parse_command(&mut self, first: Option<Operand>) -> Result<(Command, bool), Error> {
        let mut operands = Vec::new();
        let mut first = first;
        loop {
            let operand = match first.take() {
                Some(operand) => self.parse_fields(operand)?,
                None => match self.peek() {
                    TokenKind::Close | TokenKind::Right | TokenKind::Pipe => {
                        self.next();
                        return self.error("a value is missing");
                    }
                    _ => self.parse_operand()?,
                },
            };
            operands.push(operand);
            let line = self.line;
            let is_spaced = self.tokens.peek().is_some_and(|token| token.spaced);
            match self.peek() {
                TokenKind::Close | TokenKind::Right => return Ok((Command { line, operands }, false)),
                TokenKind::Pipe => {
                    self.next();
                    return Ok((Command { line, operands }, true));
                }
                TokenKind::Declare | TokenKind::Assign | TokenKind::Comma => {
                    let shown = self.next().describe();
                    return self.error(format!("unexpected {shown}"));
                }
                _ if is_spaced => {}
                _ => {
                    let shown = self.next().describe();
                    return self.error(format!("a space is missing before {shown}"));
                }
            }
        }
    }

    fn parse_operand(&mut self) -> Result<Operand, Error> {
        let operand = match self.next() {
            TokenKind::Literal(value) => Operand::Value(value),
            TokenKind::Dot => Operand::Dot,
            TokenKind::Field(name) => Operand::Fields(Box::new(Operand::Dot), vec![name]),
            TokenKind::Variable(name) => self.resolve_variable(name)?,
            TokenKind::Left => {
                let inner = self.with_nesting(|parser| parser.parse_pipeline(false))?;
                self.next();
                Operand::Inner(inner)
            }
            TokenKind::Word(word) => match word.as_str() {
                "true" => Operand::Value(true.into()),
                "false" => Operand::Value(false.into()),
                "nil" => Operand::Value(Value::Nil),
                word if is_keyword(word) => return self.error(format!("{word:?} is not allowed here")),
                word if self.syntax.denied.iter().any(|denied| matches_name(denied, word)) => {
                    return self.error(format!("the function {word:?} is on this template's function_denylist"));
                }
                word => Operand::Function(
                    functions::find_function(word, self.syntax.functions).or_else(|reason| self.error(reason))?,
                ),
            },
            other => return self.error(format!("unexpected {}", other.describe())),
        };
        self.parse_fields(operand)
    }

    /// Parses the fields that follow an operand without a space.
    fn parse_fields(&mut self, operand: Operand) -> Result<Operand, Error> {
        let (mut operand, mut names) = match operand {
            Operand::Fields(inner, names) => (*inner, names),
            operand => (operand, Vec::new()),
        };
        while let Some(Token { kind: TokenKind::Field(name), spaced: false, .. }) = self.tokens.peek() {
            names.push(name.clone());
            self.next();
        }
        if matches!(operand, Operand::Value(_)) && !names.is_empty() {
            return self.error(format!("a constant has no field {:?}", names[0]));
        }
        if !names.is_empty() {
            operand = Operand::Fields(Box::new(operand), names);
        }
        Ok(operand)
    }
}

/// Returns whether a pattern of the `function_denylist` matches a name. A `*` stands for any text.
fn matches_name(pattern: &str, name: &str) -> bool {
    let Some((start, pattern)) = pattern.split_once('*') else { return pattern == name };
    let (inner, end) = pattern.rsplit_once('*').unwrap_or(("", pattern));
    let between = name.strip_prefix(start).and_then(|rest| rest.strip_suffix(end));
    between.and_then(|rest| inner.split('*').try_fold(rest, |rest, part| Some(rest.split_once(part)?.1))).is_some()
}

fn is_keyword(word: &str) -> bool {
    const ALL: &[&str] = &["if", "else", "end", "range", "with", "define", "block", "template", "break", "continue"];
    ALL.contains(&word)
}
