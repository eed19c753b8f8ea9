//! Tree of a parsed template.

use std::sync::Arc;

use super::functions::Function;
use super::value::Value;

/// A part of a template.
#[derive(Debug)]
pub enum Node {
    /// Text outside of actions.
    Text(Arc<[u8]>),
    /// A pipeline. Its value is written, unless it is assigned to variables.
    Action(Pipeline),
    /// `if`, with its `else if`.
    If(Branches),
    /// `with`, with its `else with`. The value is the dot in its block.
    With(Branches),
    /// `range`: runs a block for each element.
    Range(Pipeline, Vec<Node>, Vec<Node>),
    /// A call of another template, with its own dot.
    Template(u32, String, Option<Pipeline>),
    /// Ends the innermost `range`.
    Break,
    /// Continues with the next element.
    Continue,
}

/// Conditional blocks. At most one is executed.
#[derive(Debug)]
pub struct Branches {
    /// Conditions with their blocks.
    pub arms: Vec<(Pipeline, Vec<Node>)>,
    /// Block to run if no condition is true.
    pub otherwise: Vec<Node>,
}

/// A pipeline: each command gets the value of the previous one as its last argument.
#[derive(Debug)]
pub struct Pipeline {
    /// Line, from 1.
    pub line: u32,
    /// Variables that get the value: none, one, or those for key and element of a `range`.
    pub variables: Vec<String>,
    /// Whether the variables exist already.
    pub assigns: bool,
    /// One or more commands.
    pub commands: Vec<Command>,
}

/// A command: a list of operands. The first may be a function.
#[derive(Debug)]
pub struct Command {
    /// Line, from 1.
    pub line: u32,
    /// One or more operands.
    pub operands: Vec<Operand>,
}

#[derive(Debug)]
pub enum Operand {
    /// A string, a number, true, false or nil.
    Value(Value),
    /// The current value, `.`.
    Dot,
    /// A variable, with its `$`.
    Variable(String),
    /// A function. Unless it is the first operand, it is called without arguments.
    Function(&'static Function),
    /// A pipeline in parentheses.
    Inner(Pipeline),
    /// Fields of another operand, outermost first.
    Fields(Box<Operand>, Vec<String>),
}
