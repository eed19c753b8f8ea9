//! Steps that break a dependency, and judge the promises of the fault model.

use super::keys::StepFields;
use super::{Action, NodeSelector, StepKind, step};
use crate::fault::dependencies::{DEPENDENCIES, Dependency, Failure};
use crate::scenario::parser::ParseResult;

pub(super) const KINDS: &[StepKind] = &[
    step(
        "use-dependency",
        &["part"],
        &[],
        "creates the tokens that `expect-promises` tries; starts logins or adds Consul for these parts",
        |fields| Ok(Action::Dependency(DependencyAction::Use(take_dependency(fields)?))),
    ),
    step(
        "break-dependency",
        &["who", "part", "failure"],
        &["as"],
        "lets one dependency fail for these nodes",
        |fields| {
            let (who, dependency) = (fields.take_selector()?, take_dependency(fields)?);
            let text = fields.take_key("failure", |raw| raw.failure.take())?;
            let failure = fields.parser.parse_value(&text, "failure", |name| {
                dependency
                    .failure(name)
                    .ok_or_else(|| expected(dependency.failures.iter().map(|failure| failure.name())))
            })?;
            Ok(Action::Dependency(DependencyAction::Break { who, dependency, failure }))
        },
    ),
    step("repair-dependency", &[], &[], "ends that failure", |_| Ok(Action::Dependency(DependencyAction::Repair))),
    step(
        "expect-promises",
        &[],
        &["count"],
        "checks that after 30 s this number of nodes serves, or else a connected majority, and that all nodes are honest",
        |fields| {
            let serving = fields.raw.count.is_some().then(|| fields.take_count()).transpose()?;
            Ok(Action::Dependency(DependencyAction::ExpectPromises { serving }))
        },
    ),
];

#[derive(Clone, Debug)]
pub enum DependencyAction {
    Use(&'static Dependency),
    Break { who: NodeSelector, dependency: &'static Dependency, failure: Failure },
    Repair,
    ExpectPromises { serving: Option<usize> },
}

fn take_dependency(fields: &mut StepFields<'_, '_>) -> ParseResult<&'static Dependency> {
    let text = fields.take_key("part", |raw| raw.part.take())?;
    fields.parser.parse_value(&text, "part", |name| {
        Dependency::find(name).ok_or_else(|| expected(DEPENDENCIES.iter().map(|dependency| dependency.name)))
    })
}

fn expected(names: impl Iterator<Item = &'static str>) -> String {
    format!("expected one of {}", names.collect::<Vec<_>>().join(", "))
}
