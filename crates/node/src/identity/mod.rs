//! Identity: the same client across auth methods. An entity is a person or a program. An alias is the name of an
//! entity at one auth mount. A group gives policies to its entities. This module has the records, their
//! transactions and their cache, and finds the entity of a login. It has no endpoints.

pub mod alias;
pub mod alias_search;
pub mod barred;
pub mod cache;
pub mod lower_groups;
pub mod pending_members;
pub mod record;
pub mod resolve;
pub mod store;
pub mod template;
pub mod twins;
pub mod upper_members;

pub use record::{Alias, Entity, Group};

pub use holdfast_backend::logical::metadata::check_metadata;
