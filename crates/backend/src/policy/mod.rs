//! Canonical paths, ACL policies and their checks.

pub mod acl;
pub mod aliases;
pub mod blanks;
pub mod builtin;
pub mod capability;
pub mod control_group;
pub mod decision;
pub mod explanation;
pub mod folder;
mod grants;
pub mod lists;
pub mod name;
mod parameter_values;
pub mod parameters;
pub mod parse;
pub mod password;
pub mod path;
pub mod pattern;
mod pattern_table;
pub mod root_paths;
pub mod rule_set;
pub mod synonyms;
pub mod template;

pub use acl::{Acl, AclRequest, PolicyLayer, Verdict};
pub use capability::{Capabilities, Capability};
pub use decision::{EndpointTerms, MountType};
pub use parse::{ParseError, PathRule, Policy};
pub use root_paths::sudo_required;
