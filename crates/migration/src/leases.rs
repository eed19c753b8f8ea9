//! Imports the leases of secrets. A lease that has expired meanwhile comes along too, so that its engine revokes it.

use super::Conversion;
use super::mounts::MountTable;
use holdfast_backend::import::{ForeignLease, ImportError, ImportResult, Object};
use holdfast_backend::token::ttl::min_nonzero;
use holdfast_node::lease::{Lease, store};
use holdfast_node::token_store::batch;
use holdfast_node::token_store::imported::ImportedKeys;

impl Conversion<'_> {
    pub(super) fn import_leases(&mut self, mounts: &MountTable, keys: &ImportedKeys) -> ImportResult<()> {
        self.for_each("sys/expire/id/", "sys/leases/lookup/", |this, id, stored| {
            let old = Object::parse(stored)?;
            // All other leases belong to tokens.
            if !old.is_set("secret") {
                return Ok(());
            }
            this.import_lease(mounts, keys, id, &old).map_err(|error| match error {
                ImportError::Unusable(reason) => ImportError::Unusable(format!(
                    "{reason}; nothing will revoke its secret: revoke it in the old cluster"
                )),
                failed => failed,
            })
        })
    }

    fn import_lease(&mut self, mounts: &MountTable, keys: &ImportedKeys, id: &str, old: &Object) -> ImportResult<()> {
        let (path, secret) = (old.text("path")?, old.object("secret")?);
        let found = mounts.route(&path).and_then(|(mount, path)| Some((mount, mount.importer?, path)));
        let (mount, importer, path) = found.ok_or_else(|| ImportError::unusable("its mount is left out"))?;
        let expires = old.time("expire_time")?.ok_or_else(|| ImportError::unusable("the lease has no end"))?;
        let mut lease = Lease {
            mount: mount.record.uuid,
            issued: old.time("issue_time")?.unwrap_or(self.now),
            renewed: old.time("last_renewal_time")?,
            expires,
            ttl: secret.duration("lease")?,
            max_ttl: secret.duration("max_ttl")?,
            renewable: secret.flag("renewable")?,
            ..Lease::default()
        };
        let (token, salt) = (old.text("client_token")?, &self.output.salt);
        if batch::is_batch(&token) {
            // The lease of a batch token ends with the token's parent, and no renewal takes it beyond the token.
            let owner = &self.tree.of_id(&token).record;
            let entry = keys.open_batch_in(owner.id(), &owner.public_id, salt, &token).unwrap_or_default();
            let end = entry.expires.map_or(expires, |end| end.max(expires));
            (lease.token, lease.max_ttl) = (entry.parent, min_nonzero(lease.max_ttl, end.since(lease.issued)));
        } else if !token.is_empty() {
            lease.token = Some(keys.hash(salt, &token));
        }
        let (internal_data, data) = (&secret.object("internal_data")?, &old.object("data")?);
        let foreign = ForeignLease { id, path, internal_data, data, expires };
        lease.secret = self.in_mount(mount, |import| importer.import_lease(import, &foreign))?.to_string().into_bytes();
        store::create(&mut self.output, id, &lease);
        self.report.count(&mount.record.path, "leases");
        Ok(())
    }
}
