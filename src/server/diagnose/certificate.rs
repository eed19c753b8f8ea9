//! Checks the listeners' certificates like a client.

use x509_parser::extensions::GeneralName;
use x509_parser::prelude::X509Certificate;

use super::{Report, machine};
use holdfast_base::runtime::Runtime;
use holdfast_config::{Config, Tls};

/// A certificate should be renewed this many days before it expires.
const DAYS_LEFT: i64 = 30;

pub(super) async fn check_listeners(runtime: &Runtime, config: &Config, report: &mut Report) {
    let all: Vec<&Tls> = config.listeners.iter().filter_map(|listener| listener.tls.as_ref()).collect();
    if all.is_empty() {
        return report.warning("tls", "no listener uses TLS: tokens and secrets cross the network in plain text", TLS);
    }
    for tls in all {
        if let Err(error) =
            holdfast_http::Tls::load(tls.clone(), true, runtime.disk.clone(), runtime.clock.clone()).await
        {
            report.failure(
                "tls",
                error.to_string(),
                "give a certificate and its own key, as PEM files that the server can read",
            );
            continue;
        }
        if let Ok(mode) = machine::file_mode(runtime, &tls.key_file).await
            && mode & 0o007 != 0
        {
            let key = tls.key_file.display();
            report.warning("tls", format!("all users of this machine can read {key}"), format!("chmod o= {key}"));
        }
        let shown = tls.cert_file.display().to_string();
        let Ok(pem) = runtime.disk.read(&tls.cert_file).await else { continue };
        let host = Some(config.api_addr.at.host.as_str()).filter(|_| config.api_addr.tls);
        check_chain(&pem, &shown, host, runtime.clock.now().seconds(), report);
    }
}

/// Checks a chain of certificates in PEM, with the server's own first. `host` is the name that clients use.
fn check_chain(pem: &[u8], file: &str, host: Option<&str>, now: i64, report: &mut Report) {
    let blocks = holdfast_base::text::pem::certificates(pem).unwrap_or_default();
    let certificates: Vec<X509Certificate<'_>> =
        blocks.iter().filter_map(|der| Some(x509_parser::parse_x509_certificate(der).ok()?.1)).collect();
    let Some(own) = certificates.first() else { return };
    let mut well = true;
    for certificate in &certificates {
        let (from, end) = (certificate.validity().not_before.timestamp(), certificate.validity().not_after.timestamp());
        let name = certificate.subject().to_string();
        let days = (end - now).div_euclid(86_400);
        let message = match () {
            _ if now < from => {
                format!("{file}: the certificate of {name} is not valid yet: this machine's clock may be wrong")
            }
            _ if end <= now => format!("{file}: the certificate of {name} has expired"),
            _ if days < DAYS_LEFT => format!("{file}: the certificate of {name} expires in {days} days"),
            _ => continue,
        };
        well = false;
        match now < from || end <= now {
            true => report.failure("tls", message, "get a new certificate, then send SIGHUP"),
            false => report.warning("tls", message, "renew it, then send SIGHUP: open connections stay"),
        }
    }
    let names = certificate_names(own);
    if let Some(host) = host.filter(|host| !names.iter().any(|name| matches_host(name, host))) {
        well = false;
        let message = match names.is_empty() {
            true => {
                format!("{file}: the certificate has no subject alternative name, and clients ignore its common name")
            }
            false => format!("{file}: the certificate is for {}, not {host}", names.join(", ")),
        };
        report.warning("tls", message, format!("make one with subjectAltName=DNS:{host}, or correct api_addr"));
    }
    let links = certificates.windows(2).all(|pair| pair[0].issuer() == pair[1].subject());
    if !links {
        well = false;
        let message = format!("{file}: the certificates are not in order, each followed by that of its issuer");
        report.warning("tls", message, "put the server's own first, then the intermediate ones");
    }
    if well {
        report.success("tls", format!("{file}: names, dates and chain are correct"));
    }
}

fn certificate_names(certificate: &X509Certificate<'_>) -> Vec<String> {
    let Ok(Some(extension)) = certificate.subject_alternative_name() else { return Vec::new() };
    let name = |name: &GeneralName<'_>| match name {
        GeneralName::DNSName(name) => Some(name.to_string()),
        GeneralName::IPAddress(bytes) => match <[u8; 4]>::try_from(*bytes) {
            Ok(v4) => Some(std::net::Ipv4Addr::from(v4).to_string()),
            Err(_) => <[u8; 16]>::try_from(*bytes).ok().map(|v6| std::net::Ipv6Addr::from(v6).to_string()),
        },
        _ => None,
    };
    extension.value.general_names.iter().filter_map(name).collect()
}

/// Returns true if the name of a certificate matches the host; its first label may be a star.
fn matches_host(name: &str, host: &str) -> bool {
    match name.strip_prefix("*.") {
        Some(rest) => host.split_once('.').is_some_and(|(_, domain)| domain.eq_ignore_ascii_case(rest)),
        None => name.eq_ignore_ascii_case(host),
    }
}

const TLS: &str = "set tls_cert_file and tls_key_file, unless a proxy in front of the server handles TLS";

#[cfg(test)]
mod tests {
    use super::*;
    use crate::server::diagnose::Status;

    #[test]
    fn dates_and_names_of_a_certificate_are_checked() {
        let mut params = rcgen::CertificateParams::new(vec!["*.example".to_string()]).unwrap();
        params.not_before = rcgen::date_time_ymd(2026, 1, 1);
        params.not_after = rcgen::date_time_ymd(2026, 3, 1);
        let pem = params.self_signed(&rcgen::KeyPair::generate().unwrap()).unwrap().pem();
        let at = |date: &str, host: &str| {
            let now = format!("{date}T00:00:00Z").parse::<jiff::Timestamp>().unwrap().as_second();
            let mut report = Report::default();
            check_chain(pem.as_bytes(), "f", Some(host), now, &mut report);
            report.findings.remove(0)
        };
        assert_eq!(at("2026-01-10", "vault.example").status, Status::Success);
        for (date, host, status, part) in [
            ("2026-02-20", "vault.example", Status::Warning, "expires in 9 days"),
            ("2026-03-02", "vault.example", Status::Failure, "has expired"),
            ("2025-12-31", "vault.example", Status::Failure, "not valid yet"),
            ("2026-01-10", "a.vault.example", Status::Warning, "is for *.example, not a.vault.example"),
        ] {
            let found = at(date, host);
            assert!(found.status == status && found.message.contains(part), "{found:?}");
        }
    }
}
