//! `auth/token/revoke*`: revokes tokens. A token and all its descendants become invalid immediately; a background job
//! removes their data.

use super::*;
use crate::records::schema;
use crate::runtime::point::marked;

impl Tokens<'_> {
    /// Serves `revoke`.
    pub(super) async fn revoke(&mut self) -> Result<Response> {
        let (id, warning) = self.required()?;
        let hash = self.revocable(&id)?;
        Ok(warned(self.end(&hash).await?, warning))
    }

    /// Serves `revoke-self`.
    pub(super) async fn revoke_self(&mut self) -> Result<Response> {
        let id = self.caller()?.id.danger_expose_text().to_string();
        let hash = self.revocable(&id)?;
        self.end(&hash).await
    }

    /// Serves `revoke-accessor`.
    pub(super) async fn revoke_accessor(&mut self) -> Result<Response> {
        let (accessor, warning) = self.accessor().await?;
        let response = match token::store::by_accessor(self.txn, &self.unsealed.secrets.salt, &accessor).await? {
            None => Response::empty().warn("No token found with this accessor"),
            Some((hash, _)) => self.end(&hash).await?,
        };
        Ok(warned(response, warning))
    }

    /// Serves `revoke-orphan`: revokes the token, but not its children, which become orphans.
    pub(super) async fn revoke_orphan(&mut self) -> Result<Response> {
        let (id, warning) = self.required()?;
        if !self.authorized.sudo {
            return Err(Error::invalid("root or sudo privileges required to revoke and orphan"));
        }
        let hash = self.revocable(&id)?;
        // A revoked token may still have its record until its descendants are removed. Those are revoked too, and would
        // be valid again if they became orphans.
        let Some(entry) = self.core.access.live_token(self.unsealed, self.txn, &hash).await? else {
            return Err(Error::invalid("token to revoke not found"));
        };
        let salt = &self.unsealed.secrets.salt;
        let from = keys::children(&hash);
        let most = self.core.runtime.limits.orphans;
        let children = self.txn.scan_keys(&from, &schema::prefix_end(&from), most + 1).await?;
        if marked("orphans-second-page", children.len() > most as usize) {
            token::store::revoke_before_orphaning(self.txn, salt, &hash, &entry);
        } else {
            token::store::make_orphans(self.txn, &children).await?;
            token::store::revoke(self.txn, salt, &hash, &entry);
        }
        Ok(warned(Response::empty(), warning))
    }

    /// Returns the hash of a token that may be revoked.
    fn revocable(&self, id: &str) -> Result<Hash> {
        match batch::is_batch(id) {
            true => Err(Error::invalid("batch tokens cannot be revoked")),
            false => Ok(self.unsealed.secrets.salt.hash(id)),
        }
    }

    async fn end(&mut self, hash: &Hash) -> Result<Response> {
        if let Some(entry) = token::store::get(self.txn, hash).await? {
            token::store::revoke(self.txn, &self.unsealed.secrets.salt, hash, &entry);
        }
        Ok(Response::empty())
    }
}
