//! Imports the audit devices with their salts, and the request headers that they log.

use super::mounts::parse_uuid;
use super::{Conversion, required};
use holdfast_backend::import::{ImportError, ImportResult, Object};
use holdfast_base::limits::AUDIT_DEVICES;
use holdfast_core::request::audit_devices::{
    DEVICES, HEADERS, IMPORTED_SALTS, ImportedSalts, StoredDevices, StoredHeaders,
};
use holdfast_node::audit::{Definition, DefinitionSource, Options};

const DEVICES_PATH: &str = "sys/audit/";
const HEADERS_PATH: &str = "sys/config/auditing/request-headers/";

impl Conversion<'_> {
    pub(super) fn import_audit(&mut self) -> ImportResult<()> {
        let (mut devices, mut salts) = (StoredDevices::default(), ImportedSalts::default());
        for table in ["core/audit", "core/local-audit"] {
            let entries = self.get_object(table).and_then(|table| table.unwrap_or_default().objects("entries"));
            for entry in required("the audit devices", entries)? {
                let path = format!("{DEVICES_PATH}{}", required("an audit device", entry.text("path"))?);
                let device = self.parse_device(&path, &entry, devices.0.len());
                let Some((device, salt)) = self.report.or_leave_out(&path, device)? else { continue };
                // A device that has never written an entry has no salt.
                salts.0.extend((!salt.is_empty()).then_some((device.salt_id, salt)));
                devices.0.push(device);
                self.report.count(DEVICES_PATH, "devices");
            }
        }
        if !devices.0.is_empty() {
            self.put_setting(DEVICES, &devices);
            self.put_setting(IMPORTED_SALTS, &salts);
        }
        let headers = self.import_audited_headers();
        self.report.or_leave_out(HEADERS_PATH, headers).map(drop)
    }

    /// Returns the device and its salt. `imported` is the number of devices before it.
    fn parse_device(&mut self, path: &str, entry: &Object, imported: usize) -> ImportResult<(Definition, String)> {
        if entry.text("table")? != "audit" {
            return Err(ImportError::unusable(
                "the old configuration declares this device: copy its stanza to the new one",
            ));
        }
        if imported == AUDIT_DEVICES {
            return Err(ImportError::unusable(format!("a cluster has at most {AUDIT_DEVICES} audit devices")));
        }
        let uuid = entry.text("uuid")?;
        let device = Definition {
            path: entry.text("path")?,
            kind: entry.text("type")?,
            description: entry.text("description")?,
            options: entry.text_map("options")?,
            local: entry.flag("local")?,
            salt_id: parse_uuid(&uuid)?,
        };
        let options =
            Options::parse(&device.kind, &device.options, DefinitionSource::Config).map_err(ImportError::Unusable)?;
        if let Some(file) = options.file() {
            let reason = format!(
                "each new node must be able to write {}, which must be no symbolic link, or it may serve no request",
                file.display()
            );
            self.report.note_change(path, reason);
        }
        if matches!(device.kind.as_str(), "socket" | "syslog") {
            let collector = device.options.get("address").map_or("its system log", String::as_str);
            let reason = format!(
                "each new node must be able to reach {collector}, or it may serve no request; a test without -rehearsal \
                 writes there too"
            );
            self.report.note_change(path, reason);
        }
        if !options.unknown.is_empty() {
            self.report.note_change(path, format!("options that have no effect here: {}", options.unknown.join(", ")));
        }
        Ok((device, self.get_text(&format!("audit/{uuid}/salt"))?))
    }

    fn import_audited_headers(&mut self) -> ImportResult<()> {
        let Some(old) = self.get_object("sys/audited-headers-config/audited-headers")? else { return Ok(()) };
        let mut headers = StoredHeaders::default();
        for name in old.0.keys() {
            let lower = name.to_ascii_lowercase();
            match holdfast_core::api::sys::audit::SECRET_HEADERS.contains(&lower.as_str()) {
                true => {
                    self.report.leave_out(format!("{HEADERS_PATH}{name}"), "it contains secrets, so it is never logged")
                }
                false => drop(headers.0.insert(lower, old.object(name)?.flag("hmac")?)),
            }
        }
        self.put_setting(HEADERS, &headers);
        Ok(())
    }
}
