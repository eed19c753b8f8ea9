//! This package has no code. Cargo chooses the features of a dependency by the packages that it builds, so
//! `cargo test -p CRATE` would compile most dependencies again. Each crate of the server names this package among the
//! dependencies of its tests, and so gets the features of the whole workspace.
