//! Executes templates.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::map_versions::MapVersions;
use super::parse::Templates;
use super::tree::{Branches, Command, Node, Operand, Pipeline};
use super::value::{Map, Value};
use super::{
    CallerFunctions, ExtraFile, Functions, Host, OUTPUT_MAX, Query, RenderContext, RenderError, RenderOutput,
    SMALL_STEPS_MAX, STEPS_MAX, Syntax, functions, print,
};

/// Maximum nesting of blocks, parentheses and templates at run time. A template may call itself.
const DEPTH_MAX: usize = 120;

/// Cost of an operand in the budget of bytes. One command, which is one step, may have thousands.
const OPERAND_BYTES: usize = 16;

const NO_FUNCTION: &str = "only functions take arguments";

/// Reason why a function or a command failed.
pub enum Failure {
    /// An error without its line, which the command adds.
    Reason(String),
    /// An error with its line, or a missing answer.
    Stop(RenderError),
}

impl<T: Into<String>> From<T> for Failure {
    fn from(reason: T) -> Failure {
        Failure::Reason(reason.into())
    }
}

enum Flow {
    Next,
    Break,
    Continue,
}

/// State of a run, which functions can access.
pub struct Interpreter<'a> {
    /// Data that the template can access.
    pub world: &'a RenderContext<'a>,
    /// Files that the template writes.
    pub written: Vec<ExtraFile>,
    /// Values that the template has stored with `scratch`.
    pub scratch: BTreeMap<String, Value>,
    pub maps: MapVersions,
    host: Option<&'a Host<'a>>,
    caller: CallerFunctions<'a>,
    templates: &'a Templates,
    syntax: &'a Syntax,
    used: BTreeSet<Query>,
    output: Vec<u8>,
    variables: Vec<(&'a str, Value)>,
    /// Number of steps left.
    steps: u64,
    bytes_spent: usize,
    bytes_max: usize,
    depth: usize,
}

/// Executes a template. `dot` is its first value of `.`. `bytes_max` limits all values and the output together.
pub fn render(
    templates: &Templates,
    syntax: &Syntax,
    world: &RenderContext<'_>,
    host: Option<&Host<'_>>,
    caller: CallerFunctions<'_>,
    dot: Value,
    bytes_max: usize,
) -> (BTreeSet<Query>, Result<RenderOutput, RenderError>) {
    let steps = match syntax.functions {
        Functions::ConsulTemplate => STEPS_MAX,
        Functions::Caller(_) => SMALL_STEPS_MAX,
    };
    let mut machine = Interpreter {
        world,
        written: Vec::new(),
        scratch: BTreeMap::new(),
        maps: MapVersions::default(),
        host,
        caller,
        templates,
        syntax,
        used: BTreeSet::new(),
        output: Vec::new(),
        variables: Vec::new(),
        steps,
        bytes_spent: 0,
        bytes_max,
        depth: 0,
    };
    let result = match machine.run_template("", dot) {
        Ok(()) => Ok(RenderOutput { output: machine.output, written: machine.written }),
        Err(Failure::Stop(stop)) => Err(stop),
        Err(Failure::Reason(reason)) => Err(RenderError::Failed(syntax.error(1, reason))),
    };
    (machine.used, result)
}

impl<'a> Interpreter<'a> {
    /// Returns the answer to a query.
    pub fn resolve_query(&mut self, query: Query) -> Result<Value, Failure> {
        let answer = (self.world.known)(&query);
        self.used.insert(query.clone());
        answer.ok_or(Failure::Stop(RenderError::Missing(query)))
    }

    /// Returns the machine for a function that takes as long as this number of steps.
    pub fn host(&mut self, steps: u64) -> Result<&'a Host<'a>, Failure> {
        self.spend_steps(steps)?;
        self.host.ok_or_else(|| "this function is not available here".into())
    }

    /// Changes a map for all values that refer to it, and returns the changed map.
    pub fn change_map(&mut self, map: &Arc<Map>, change: impl FnOnce(&mut Map)) -> Result<Value, Failure> {
        let mut contents = Map::clone(&self.maps.latest_map(map));
        change(&mut contents);
        let changed = self.maps.replace(map, contents)?;
        self.refresh(changed)
    }

    /// Returns the value with all changes of the maps in it.
    pub fn refresh(&mut self, value: Value) -> Result<Value, Failure> {
        let changed = self.maps.refresh(&value)?;
        let steps = self.maps.take_steps();
        self.spend_steps(steps)?;
        changed.map_or(Ok(value), |changed| self.check_size(changed))
    }

    /// Runs a function of the caller.
    pub fn call_caller_function(&mut self, name: &str, arguments: &[Value]) -> Result<Value, Failure> {
        (self.caller)(name, arguments).map_err(Failure::Reason)
    }

    /// Returns the text of another template of the file.
    pub fn render_to_value(&mut self, name: &str, dot: Value) -> Result<Value, Failure> {
        let around = std::mem::take(&mut self.output);
        let result = self.run_template(name, dot);
        let made = std::mem::replace(&mut self.output, around);
        result.map(|()| Value::of_bytes(made))
    }

    fn run_template(&mut self, name: &str, dot: Value) -> Result<(), Failure> {
        let nodes = self.templates.get(name).ok_or_else(|| format!("there is no template {name:?}"))?;
        let around = std::mem::replace(&mut self.variables, vec![("$", dot.clone())]);
        let result = self.with_nesting(|machine| machine.run_nodes(nodes, &dot));
        self.variables = around;
        result.map(drop)
    }

    fn with_nesting<T>(&mut self, run: impl FnOnce(&mut Self) -> Result<T, Failure>) -> Result<T, Failure> {
        if self.depth == DEPTH_MAX {
            return Err(format!("blocks and templates are nested more than {DEPTH_MAX} deep").into());
        }
        self.depth += 1;
        let result = run(self);
        self.depth -= 1;
        result
    }

    /// Checks the size of a new value. Large values cost more than one step.
    pub fn check_size(&mut self, value: Value) -> Result<Value, Failure> {
        let Some(weight) = value.size_up_to(OUTPUT_MAX) else {
            return Err(format!("the value is larger than {} MiB, or nested too deeply", OUTPUT_MAX >> 20).into());
        };
        self.spend_bytes(weight)?;
        self.spend_steps(weight as u64 / 1000)?;
        Ok(value)
    }

    pub fn spend_bytes(&mut self, bytes: usize) -> Result<(), Failure> {
        self.bytes_spent = self.bytes_spent.saturating_add(bytes);
        match self.bytes_spent > self.bytes_max {
            true => Err(format!("the template handles more than {} KiB", self.bytes_max >> 10).into()),
            false => Ok(()),
        }
    }

    fn spend_step(&mut self) -> Result<(), Failure> {
        self.spend_steps(1)
    }

    pub fn spend_steps(&mut self, steps: u64) -> Result<(), Failure> {
        self.steps = self.steps.checked_sub(steps).ok_or("the template takes too many steps")?;
        Ok(())
    }

    /// Adds the line to an error, unless an inner command has done so.
    fn add_line_to_error<T>(&self, line: u32, result: Result<T, Failure>) -> Result<T, Failure> {
        result.map_err(|failure| match failure {
            Failure::Reason(reason) => Failure::Stop(RenderError::Failed(self.syntax.error(line, reason))),
            stop @ Failure::Stop(_) => stop,
        })
    }

    fn write(&mut self, bytes: &[u8]) -> Result<(), Failure> {
        if self.output.len() + bytes.len() > OUTPUT_MAX {
            return Err(format!("the output is larger than {} MiB", OUTPUT_MAX >> 20).into());
        }
        self.spend_bytes(bytes.len())?;
        self.output.extend_from_slice(bytes);
        Ok(())
    }

    fn run_nodes(&mut self, nodes: &'a [Node], dot: &Value) -> Result<Flow, Failure> {
        for node in nodes {
            self.spend_step()?;
            let flow = match node {
                Node::Text(text) => {
                    self.write(text)?;
                    Flow::Next
                }
                Node::Action(pipeline) => {
                    let value = self.eval_pipeline(pipeline, dot)?;
                    if pipeline.variables.is_empty() {
                        let bytes = self.refresh(value).and_then(|value| print::format_output(&value));
                        let written = bytes.and_then(|bytes| self.write(&bytes));
                        self.add_line_to_error(pipeline.line, written)?;
                    }
                    Flow::Next
                }
                Node::If(branches) => self.with_scope(|machine| machine.run_branches(branches, dot, false))?,
                Node::With(branches) => self.with_scope(|machine| machine.run_branches(branches, dot, true))?,
                Node::Range(over, nodes, otherwise) => {
                    self.with_scope(|machine| machine.run_range(over, nodes, otherwise, dot))?
                }
                Node::Template(line, name, data) => {
                    let data = match data {
                        Some(data) => self.eval_pipeline(data, dot)?,
                        None => Value::Nil,
                    };
                    let result = self.run_template(name, data);
                    self.add_line_to_error(*line, result)?;
                    Flow::Next
                }
                Node::Break => Flow::Break,
                Node::Continue => Flow::Continue,
            };
            if !matches!(flow, Flow::Next) {
                return Ok(flow);
            }
        }
        Ok(Flow::Next)
    }

    /// Runs a block, then removes the variables that the block defined.
    fn with_scope(&mut self, run: impl FnOnce(&mut Self) -> Result<Flow, Failure>) -> Result<Flow, Failure> {
        let known = self.variables.len();
        let result = self.with_nesting(run);
        self.variables.truncate(known);
        result
    }

    fn run_branches(&mut self, branches: &'a Branches, dot: &Value, is_with: bool) -> Result<Flow, Failure> {
        for (condition, nodes) in &branches.arms {
            let value = self.eval_pipeline(condition, dot)?;
            if value.is_true() {
                return self.run_nodes(nodes, if is_with { &value } else { dot });
            }
        }
        self.run_nodes(&branches.otherwise, dot)
    }

    fn run_range(
        &mut self,
        over: &'a Pipeline,
        nodes: &'a [Node],
        otherwise: &'a [Node],
        dot: &Value,
    ) -> Result<Flow, Failure> {
        let known = self.variables.len();
        let value = self.eval_pipeline(over, dot)?;
        // An assignment has set the variable to the whole value. Set it to each element below.
        let elements = self.range_elements(value);
        let elements = self.add_line_to_error(over.line, elements)?;
        if elements.is_empty() {
            self.variables.truncate(known);
            return self.run_nodes(otherwise, dot);
        }
        for (key, element) in elements {
            let step = self.spend_step();
            self.add_line_to_error(over.line, step)?;
            self.variables.truncate(known);
            match over.variables.as_slice() {
                [] => {}
                [one] => self.set_variable(one, element.clone(), over.assigns),
                [first, second, ..] => {
                    self.set_variable(first, key, over.assigns);
                    self.set_variable(second, element.clone(), over.assigns);
                }
            }
            if let Flow::Break = self.run_nodes(nodes, &element)? {
                break;
            }
        }
        Ok(Flow::Next)
    }

    fn range_elements(&mut self, value: Value) -> Result<Vec<(Value, Value)>, Failure> {
        let indexed = |at: usize| Value::Int(i64::try_from(at).unwrap_or(i64::MAX));
        Ok(match value {
            Value::Nil | Value::Absent(_) => Vec::new(),
            Value::List(values) => values.iter().enumerate().map(|(at, value)| (indexed(at), value.clone())).collect(),
            Value::Map(map) => map.iter().map(|(key, value)| (key.as_str().into(), value.clone())).collect(),
            Value::Int(count) => {
                // Loops may be nested, and each keeps its numbers.
                self.spend_bytes(usize::try_from(count).unwrap_or(0).saturating_mul(OPERAND_BYTES))?;
                functions::number_range(0, count)?.into_iter().map(|number| (number.clone(), number)).collect()
            }
            other => return Err(format!("\"range\" needs a list or a map, not {}", other.kind()).into()),
        })
    }

    fn set_variable(&mut self, name: &'a str, value: Value, assigns: bool) {
        let known = self.variables.iter_mut().rev().find(|(known, _)| assigns && *known == name);
        match known {
            Some((_, place)) => *place = value,
            None => self.variables.push((name, value)),
        }
    }

    fn eval_pipeline(&mut self, pipeline: &'a Pipeline, dot: &Value) -> Result<Value, Failure> {
        let mut value = None;
        for command in &pipeline.commands {
            let step = self.spend_step();
            self.add_line_to_error(command.line, step)?;
            let result = self.eval_command(command, dot, value.take());
            value = Some(self.maps.latest(self.add_line_to_error(command.line, result)?));
        }
        let value = value.unwrap_or(Value::Nil);
        // A `range` sets its variables for each element instead.
        if let [name] = pipeline.variables.as_slice() {
            self.set_variable(name, value.clone(), pipeline.assigns);
        }
        Ok(value)
    }

    fn eval_command(&mut self, command: &'a Command, dot: &Value, last: Option<Value>) -> Result<Value, Failure> {
        let (first, rest) = (&command.operands[0], &command.operands[1..]);
        match first {
            Operand::Function(function) if function.is_lazy() => {
                self.eval_short_circuit(function.name, rest, dot, last)
            }
            Operand::Function(function) => {
                let values = self.eval_arguments(rest, dot, last)?;
                function.call(self, &values)
            }
            _ if rest.is_empty() && last.is_none() => self.eval_operand(first, dot),
            // A method, such as `scratch.Get "key"` or `$time.Format "2006"`.
            Operand::Fields(inner, names) => {
                let Some((method, path)) = names.split_last() else { return Err(NO_FUNCTION.into()) };
                let mut owner = self.eval_operand(inner, dot)?;
                for name in path {
                    owner = self.eval_field(&owner, name)?;
                }
                let values = self.eval_arguments(rest, dot, last)?;
                functions::call_method(self, &owner, method, &values).unwrap_or_else(|| Err(NO_FUNCTION.into()))
            }
            _ => Err(NO_FUNCTION.into()),
        }
    }

    /// Evaluates the arguments of a call. `last` is the value of the previous command in the pipeline.
    fn eval_arguments(&mut self, all: &'a [Operand], dot: &Value, last: Option<Value>) -> Result<Vec<Value>, Failure> {
        let mut values = Vec::with_capacity(all.len() + 1);
        for operand in all {
            values.push(self.eval_operand(operand, dot)?);
        }
        values.extend(last);
        Ok(values)
    }

    /// Evaluates `and` and `or`, which skip arguments that they do not need.
    fn eval_short_circuit(
        &mut self,
        name: &str,
        operands: &'a [Operand],
        dot: &Value,
        last: Option<Value>,
    ) -> Result<Value, Failure> {
        let mut value = None;
        for operand in operands {
            let found = self.eval_operand(operand, dot)?;
            if found.is_true() == (name == "or") {
                return Ok(found);
            }
            value = Some(found);
        }
        last.or(value).ok_or_else(|| format!("{name} needs an argument").into())
    }

    fn eval_operand(&mut self, operand: &'a Operand, dot: &Value) -> Result<Value, Failure> {
        self.spend_bytes(OPERAND_BYTES)?;
        let value = match operand {
            Operand::Value(value) => Ok(value.clone()),
            Operand::Dot => Ok(dot.clone()),
            Operand::Variable(name) => {
                let found = self.variables.iter().rev().find(|(known, _)| known == name);
                found.map(|(_, value)| value.clone()).ok_or_else(|| format!("the variable {name} is not set").into())
            }
            Operand::Function(function) => function.call(self, &[]),
            Operand::Inner(pipeline) => self.with_nesting(|machine| machine.eval_pipeline(pipeline, dot)),
            Operand::Fields(inner, names) => {
                let mut value = self.eval_operand(inner, dot)?;
                for name in names {
                    value = self.eval_field(&value, name)?;
                }
                Ok(value)
            }
        };
        Ok(self.maps.latest(value?))
    }

    fn eval_field(&mut self, value: &Value, name: &str) -> Result<Value, Failure> {
        match value {
            Value::Map(map) => match map.get(name) {
                Some(value) => Ok(self.maps.latest(value.clone())),
                None if self.world.strict => Err(format!("there is no key {name:?}").into()),
                None => Ok(Value::Absent(name.into())),
            },
            Value::Record(record) => {
                if let Some(found) = record.field(name) {
                    return Ok(self.maps.latest(found.clone()));
                }
                // A record without the field `Data` is its own data: `.Data.Cert` is `.Cert`.
                if name == "Data" {
                    return Ok(value.clone());
                }
                functions::call_method(self, value, name, &[]).unwrap_or_else(|| {
                    let known: Vec<&str> = record.fields.iter().map(|(name, _)| *name).collect();
                    Err(format!("{} has no field {name:?}, only {}", record.name, known.join(", ")).into())
                })
            }
            Value::Nil if self.world.strict => Err(format!("there is no key {name:?}: the value is nil").into()),
            Value::Nil => Ok(Value::Absent(name.into())),
            Value::Absent(_) => Ok(value.clone()),
            Value::Scratch => functions::call_scratch(self, name, &[]).map(|value| self.maps.latest(value)),
            other => Err(format!("{} has no field {name:?}", other.kind()).into()),
        }
    }
}

/// Creates a shared list, which is cheap to clone.
pub fn make_list(values: Vec<Value>) -> Value {
    Value::List(Arc::new(values))
}
