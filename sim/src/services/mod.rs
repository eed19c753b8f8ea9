//! The outside services that nodes call: two KMS, and a database and an HTTP service that hand out accounts.

pub mod account_service;
pub mod accounts;
pub mod kms;
pub mod postgres;
