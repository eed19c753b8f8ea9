//! The logins of a plugin. Their tokens keep the plugin's whole answer, which it gets back at each renewal.

use std::collections::BTreeMap;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use prost::Message;

use crate::response::{broken, duration};
use crate::wire::backend::Auth;
use crate::wire::timestamp;
use holdfast_backend::logical::{Error, Result};
use holdfast_backend::token::role::TokenType;
use holdfast_backend::{Alias, Login, TokenParams};
use holdfast_base::cidr::Cidr;
use holdfast_base::runtime::UnixTime;

/// Keys of [`Login::remembered`].
pub(crate) const AUTH: &str = "auth";
pub(crate) const PATH: &str = "path";

/// By their numbers. The first leaves the choice to the mount.
const TOKEN_TYPES: [Option<TokenType>; 5] = [
    None,
    Some(TokenType::Service),
    Some(TokenType::Batch),
    Some(TokenType::DefaultService),
    Some(TokenType::DefaultBatch),
];

pub(crate) fn encode(auth: &Auth) -> String {
    STANDARD.encode(auth.encode_to_vec())
}

pub(crate) fn decode(text: &str) -> Result<Auth> {
    let auth = STANDARD.decode(text).ok().and_then(|bytes| Auth::decode(bytes.as_slice()).ok());
    auth.ok_or_else(|| Error::Internal("the token's login is damaged".into()))
}

pub(crate) fn remember(mut auth: Auth, path: &str, issued: UnixTime) -> BTreeMap<String, String> {
    auth.lifetime.get_or_insert_default().issued = timestamp(issued);
    // Plugins compare these with the present policies of the role.
    auth.token_policies.clone_from(&auth.policies);
    [(AUTH.into(), encode(&auth)), (PATH.into(), path.into())].into()
}

pub(crate) fn to_login(auth: Auth, path: &str, warnings: Vec<String>, now: UnixTime) -> Result<Login> {
    let (remembered, lifetime) = (remember(auth.clone(), path, now), auth.lifetime.unwrap_or_default());
    if auth.alias.as_ref().is_some_and(|alias| alias.name.is_empty()) {
        return Err(broken("an alias without a name"));
    }
    let bound_cidrs = auth.bound_cidrs.iter().map(|block| Cidr::parse(block)).collect::<Result<_, _>>();
    let token = TokenParams {
        bound_cidrs: bound_cidrs.map_err(|error| broken(&format!("an invalid address block: {error}")))?,
        explicit_max_ttl: duration(auth.explicit_max_ttl),
        max_ttl: duration(lifetime.max_ttl),
        no_default_policy: auth.no_default_policy,
        num_uses: u64::try_from(auth.num_uses).map_err(|_| broken("a negative number of uses"))?,
        period: duration(auth.period),
        ttl: duration(lifetime.ttl),
        kind: *TOKEN_TYPES.get(auth.token_type as usize).ok_or_else(|| broken("an unknown type of token"))?,
        alias_metadata: auth.alias.as_ref().map(|alias| alias.custom_metadata.clone()).unwrap_or_default(),
        ..TokenParams::default()
    };
    Ok(Login {
        alias: auth.alias.map(|alias| Alias { name: alias.name, metadata: alias.metadata }),
        tried: None,
        display_name: auth.display_name,
        policies: auth.policies,
        metadata: auth.metadata,
        groups: auth.group_aliases.into_iter().map(|group| group.name).filter(|name| !name.is_empty()).collect(),
        token,
        remembered,
        warnings,
        refuses_renewal: !lifetime.is_renewable,
    })
}
