//! Creates the token of a login, after an auth method has identified the caller.

use std::time::Duration;

use crate::Core;
use crate::request::authorize::merge_names;
use crate::request::issued_token;
use crate::request::lease_counts::{self, LeaseRequest};
use crate::request::restrictions::Restriction;
use crate::request::revocations;
use holdfast_backend::logical::{Error, Operation, Request, Response, Result};
use holdfast_backend::policy::{AclRequest, name};
use holdfast_backend::token::cidr::{self, Cidr};
use holdfast_backend::token::role::TokenType;
use holdfast_backend::token::{self, Entry, ttl};
use holdfast_backend::{Login, TokenParams};
use holdfast_base::limits;
use holdfast_node::identity::resolve::Identity;
use holdfast_node::identity::{Entity, barred, store, twins};
use holdfast_node::mounts::table::{Mount, TuneValue};
use holdfast_node::namespace::Namespace;
use holdfast_node::state::UnsealedKeys;
use holdfast_node::token_store;
use holdfast_raft::barrier::BarrierTxn;

/// The writes that lead to a request for this path may use the last disk space.
pub(crate) const SEAL_PATH: &str = "sys/seal";

/// A login with the path of its request, and the entity that this transaction has resolved for it.
pub(crate) struct ResolvedLogin<'a> {
    pub login: Login,
    pub path: &'a str,
    pub entity: Option<Entity>,
    pub has_new_entity: bool,
}

#[derive(Clone, Copy)]
pub(crate) enum AliasCreator<'a> {
    Login(&'a Login),
    /// The twin of the entity `renamed` does not count: it gets the new name.
    Operator {
        renamed: &'a str,
    },
}

impl Core {
    /// Answers a login in the transaction of the request: with a token, or with the second factor that is still
    /// required.
    pub(crate) async fn log_in(
        &self,
        unsealed: &UnsealedKeys,
        txn: &mut BarrierTxn,
        mount: &Mount,
        request: &Request,
        login: Login,
    ) -> Result<Response> {
        let (entity, has_new_entity) = self.resolve_login_entity(unsealed, txn, mount, &login).await?;
        if let Some(entity) = &entity {
            let asked = Box::pin(self.require_second_factor(unsealed, txn, mount, request, &login, entity)).await?;
            if let Some(mut asked) = asked {
                if has_new_entity {
                    issued_token::mark_new_entity(&mut asked);
                }
                Box::pin(self.allow_emergency_login(unsealed, txn, &login, Some(entity))).await?;
                return Ok(asked);
            }
        }
        let login = ResolvedLogin { login, path: &request.path, entity, has_new_entity };
        self.create_login_token(unsealed, txn, mount, request, login).await
    }

    /// Lets a login use the last disk space if its token may seal the cluster. Other logins would soon use it up.
    async fn allow_emergency_login(
        &self,
        unsealed: &UnsealedKeys,
        txn: &mut BarrierTxn,
        login: &Login,
        entity: Option<&Entity>,
    ) -> Result<()> {
        // A child's policy may name the path, but only the root serves it.
        if self.raft.write_obstacle().is_none() || !txn.namespace().is_root() {
            return Ok(());
        }
        let mut policies = login_policies(login.policies.clone(), &login.token)?;
        if let Some(entity) = entity {
            policies = merge_names(&policies, &self.access.entities.policies_in_txn(txn, entity).await?);
        }
        let acl =
            self.access.acl_in(unsealed, txn.namespace(), &Namespace::ROOT, &policies, &Identity::default()).await?;
        let data = serde_json::Map::new();
        if acl.check(&AclRequest { operation: Operation::Update, path: SEAL_PATH, data: &data, wrap_ttl: None }).allowed
        {
            txn.raw_txn().allow_last_disk_space();
        }
        Ok(())
    }

    /// Finds or creates the entity of a login; `None` if the auth method has no aliases. Also returns whether it is new.
    pub(crate) async fn resolve_login_entity(
        &self,
        unsealed: &UnsealedKeys,
        txn: &mut BarrierTxn,
        mount: &Mount,
        login: &Login,
    ) -> Result<(Option<Entity>, bool)> {
        let Some(alias) = &login.alias else { return Ok((None, false)) };
        let is_new = store::entity_by_alias(txn, &mount.accessor, &alias.name).await?.is_none();
        if is_new && barred::contains(txn, &mount.accessor, &alias.name).await? {
            tracing::warn!(
                mount = mount.path.as_str(),
                "the alias of a login has belonged to a restricted entity: the login is denied until an operator creates the alias"
            );
            return Err(Error::denied());
        }
        if is_new
            && let Some(reason) =
                Box::pin(self.twin_conflict(unsealed, txn, &mount.accessor, &alias.name, AliasCreator::Login(login)))
                    .await?
        {
            tracing::warn!(
                mount = mount.path.as_str(),
                reason,
                "cannot create the alias of a login: the login is denied"
            );
            return Err(Error::denied());
        }
        let custom = &login.token.alias_metadata;
        Ok((Some(self.access.entities.entity_of_login(txn, mount, alias, custom, &login.groups).await?), is_new))
    }

    /// Returns the reason why an alias must not be created because of its twins. They may be the same person, who would
    /// escape the restrictions of their entity. It also adds the twins to their index.
    pub(crate) async fn twin_conflict(
        &self,
        unsealed: &UnsealedKeys,
        txn: &mut BarrierTxn,
        accessor: &str,
        name: &str,
        creator: AliasCreator<'_>,
    ) -> Result<Option<String>> {
        let Some(mut owners) = twins::entities(txn, accessor, name).await? else {
            return Ok(Some(format!(
                "{} aliases differ from the name only in case, which is the limit",
                twins::TWINS_MAX
            )));
        };
        owners.retain(|owner| !matches!(creator, AliasCreator::Operator { renamed } if owner.id == renamed));
        if !owners.is_empty() {
            twins::add_set(txn, accessor, name);
        }
        let is_escaped = |restriction: &Restriction| match (restriction, creator) {
            (Restriction::Policy { name, .. }, AliasCreator::Login(login)) => {
                !login.policies.contains(name) && !login.token.policies.contains(name)
            }
            // An operator who creates the alias confirms that these are two users, and chooses their policies.
            (Restriction::Policy { .. }, AliasCreator::Operator { .. }) => false,
            (Restriction::Disabled | Restriction::SecondFactor, _) => true,
        };
        for owner in owners {
            let restriction = self.entity_restrictions(unsealed, txn, &owner).await?.into_iter().find(is_escaped);
            let obstacle = match restriction {
                Some(restriction) => format!("that entity {restriction}"),
                None if twins::ignores_case(txn, accessor).await? => "the mount ignores case".to_string(),
                None => continue,
            };
            return Ok(Some(format!(
                "the name differs only in case from an alias of the entity {}, and {obstacle}",
                owner.id
            )));
        }
        Ok(None)
    }

    pub(crate) async fn create_login_token(
        &self,
        unsealed: &UnsealedKeys,
        txn: &mut BarrierTxn,
        mount: &Mount,
        request: &Request,
        resolved: ResolvedLogin<'_>,
    ) -> Result<Response> {
        let ResolvedLogin { login, path, entity, has_new_entity } = resolved;
        Box::pin(self.allow_emergency_login(unsealed, txn, &login, entity.as_ref())).await?;
        let Login {
            alias: _,
            tried: _,
            display_name,
            policies,
            metadata,
            groups: _,
            token: mut params,
            mut remembered,
            mut warnings,
            refuses_renewal,
        } = login;
        // A strict binding replaces the networks by the client's address, so that address must lie within them.
        let is_transferable = !params.strictly_bind_ip && self.mounts.describe(mount).allows_login_for_other_hosts;
        if !is_transferable && !cidr::allows_client(&params.bound_cidrs, &request.client.address) {
            return Err(Error::denied());
        }
        if params.strictly_bind_ip {
            let own = Cidr::parse(&request.client.address);
            params.bound_cidrs =
                vec![own.map_err(|_| Error::invalid("the token needs the client's address, which is unknown"))?];
        }
        let policies = login_policies(policies, &params)?;
        let batch = is_batch(mount, &params);
        if batch && params.num_uses > 0 {
            return Err(Error::invalid(
                "the auth method issues batch tokens, whose uses cannot be counted: remove token_num_uses, or tune its \
                 token_type to service",
            ));
        }
        if batch {
            // A batch token contains its whole record and is never renewed, so data for renewals is left out.
            remembered.retain(|name, _| lease_counts::ROLES.contains(&name.as_str()));
        }
        let bounds = self.mounts.lease_bounds_in_tenant(unsealed, mount).await?;
        let bounds = ttl::TtlBounds { max: ttl::min_nonzero(params.max_ttl, bounds.max), ..bounds };
        let (ttl, period, explicit_max) = (params.ttl, params.period, params.explicit_max_ttl);
        let (life, warning) = bounds.grant(&ttl::TtlRequest { ttl, period, explicit_max, root: false });
        warnings.extend(warning);
        let now = self.access.time.for_access();
        let prefix = mount.api_path().trim_end_matches('/').replace('/', "-");
        let mut entry = Entry {
            policies,
            path: path.to_string(),
            display_name: if display_name.is_empty() { prefix } else { format!("{prefix}-{display_name}") },
            metadata,
            created: now,
            creation_ttl: life,
            expires: Some(now.plus(life)),
            explicit_max_ttl: explicit_max,
            period: if batch { Duration::ZERO } else { period },
            num_uses: params.num_uses,
            renewable: !batch && !refuses_renewal,
            namespace: txn.namespace().number(),
            bound_cidrs: params.bound_cidrs,
            batch,
            identity_policies: match &entity {
                Some(entity) => self.access.entities.policies_in_txn(txn, entity).await?,
                None => Vec::new(),
            },
            entity_id: entity.map(|entity| entity.id).unwrap_or_default(),
            login: Some(revocations::new_login(mount, remembered)),
            ..Entry::default()
        };
        let role = entry.login.as_ref().and_then(lease_counts::login_role).map(String::as_str);
        self.limits
            .enforce_lease_counts(unsealed, LeaseRequest { path, mount, role, counts: !batch, wraps: false })
            .await?;
        let (salt, entropy) = (&unsealed.secrets.salt, &self.runtime.entropy);
        let id = if batch {
            let id = self.access.encrypt_batch_token(unsealed, txn, &entry).await?;
            if id.len() > limits::TOKEN_BYTES_MAX {
                return Err(Error::invalid("the batch token would be too long; reduce its metadata"));
            }
            id
        } else {
            self.access.check_new_token(unsealed, txn, &entry).await?;
            entry.accessor = self.new_accessor(unsealed, txn.namespace()).await?;
            let id = token::id::new_service_id(entropy);
            token_store::create(txn, salt, &salt.hash(&id), &entry);
            id
        };
        let mut response = issued_token::response(entry, id, life, warnings);
        if has_new_entity {
            issued_token::mark_new_entity(&mut response);
        }
        Ok(response)
    }
}

/// Returns the policies of the token: those of the method, of the role or user, and `default` unless it is turned off.
pub(crate) fn login_policies(mut policies: Vec<String>, params: &TokenParams) -> Result<Vec<String>> {
    policies.extend(params.policies.iter().cloned());
    if !params.no_default_policy {
        policies.push(name::DEFAULT.into());
    }
    let policies = name::normalize_for_token(&policies);
    match policies.iter().any(|policy| policy == name::ROOT) {
        true => Err(Error::invalid("auth methods cannot create root tokens")),
        false => Ok(policies),
    }
}

/// Returns whether the token is a batch token. The role or user decides, unless the mount has a fixed type.
fn is_batch(mount: &Mount, params: &TokenParams) -> bool {
    let of_the_mount = match mount.tune.get("token_type") {
        Some(TuneValue::Text(name)) => TokenType::parse(name).unwrap_or_default(),
        _ => TokenType::default(),
    };
    let kind = match (of_the_mount, params.kind) {
        // A fixed type of the mount overrides the role.
        (TokenType::Service | TokenType::Batch, _) | (_, None) => of_the_mount,
        (_, Some(kind)) => kind,
    };
    kind.makes_batch(None)
}
