//! The documents and the files of `deploy/` work as they are written.

mod audit_guide;
mod backend_lists;
mod drills;
mod helm_chart;
mod packaging;
mod pages;
