//! The outside services that nodes call: two KMS, a bucket, and a database, an HTTP service and an IAM that hand out accounts,
//! the providers of identities, and a plugin.

pub mod account_service;
pub mod accounts;
pub mod bucket;
pub mod iam;
pub mod kms;
pub mod plugin;
pub mod postgres;
pub mod providers;
