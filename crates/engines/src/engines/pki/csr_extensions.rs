//! Extensions that a CSR requests, and how a CA certificate takes them over.

use std::collections::BTreeSet;

use x509_cert::der::Decode;
use x509_cert::der::oid::AssociatedOid;
use x509_cert::ext::Extension;
use x509_cert::ext::pkix::{AuthorityKeyIdentifier, BasicConstraints, KeyUsage, NameConstraints, SubjectKeyIdentifier};
use x509_cert::request::{CertReq, ExtensionReq};

use super::certificate::{AltNames, CaConstraint, CertificateContent};
use crate::logical::{Error, Result};

/// Returns the extensions that a CSR requests.
///
/// # Errors
/// 400 if they are invalid, or if one is requested twice. Leaving them out could lift a restriction.
pub(super) fn extensions(csr: &CertReq) -> Result<Vec<Extension>> {
    let (mut found, mut seen) = (Vec::new(), BTreeSet::new());
    for attribute in csr.info.attributes.iter().filter(|attribute| attribute.oid == ExtensionReq::OID) {
        for value in attribute.values.iter() {
            let read = value.decode_as::<Vec<Extension>>();
            for extension in read.map_err(|_| Error::invalid("the extensions of the CSR are invalid"))? {
                if !seen.insert(extension.extn_id) {
                    return Err(Error::invalid(format!("the CSR requests extension {} twice", extension.extn_id)));
                }
                found.push(extension);
            }
        }
    }
    Ok(found)
}

/// Gives a CA certificate the subject, names, key usages and extensions of its CSR. Limits of the CSR and of the
/// request both apply.
///
/// # Errors
/// 400 if an extension is invalid, or if the limits contradict each other.
pub(super) fn copy_to_certificate(csr: &CertReq, content: &mut CertificateContent) -> Result<()> {
    content.subject = csr.info.subject.clone();
    let mut taken = Vec::new();
    for asked in extensions(csr)? {
        match asked.extn_id {
            KeyUsage::OID => content.usages |= decode_extension::<KeyUsage>(&asked)?.0,
            BasicConstraints::OID => {
                let asked = decode_extension::<BasicConstraints>(&asked)?.path_len_constraint;
                if let CaConstraint::Ca(own) = content.authority {
                    content.authority = CaConstraint::Ca(own.into_iter().chain(asked).min());
                }
            }
            NameConstraints::OID => {
                content.constraints =
                    std::mem::take(&mut content.constraints).merge_csr_constraints(decode_extension(&asked)?)?;
            }
            // These describe the keys of the certificate and its issuer, which the server knows.
            SubjectKeyIdentifier::OID | AuthorityKeyIdentifier::OID => {}
            _ => taken.push(asked),
        }
    }
    // The names of the CSR are among its extensions.
    content.names = AltNames::default();
    content.more = taken;
    Ok(())
}

fn decode_extension<'a, T: Decode<'a>>(extension: &'a Extension) -> Result<T> {
    let wrong = |_| Error::invalid(format!("extension {} of the CSR is invalid", extension.extn_id));
    T::from_der(extension.extn_value.as_bytes()).map_err(wrong)
}
