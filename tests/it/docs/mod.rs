//! The documents and the files of `deploy/` work as they are written.

mod audit_guide;
mod drills;
mod helm_chart;
mod packaging;
mod pages;
