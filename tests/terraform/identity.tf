resource "vault_identity_entity" "ann" {
  name     = "ann"
  policies = ["app"]
  disabled = false
  metadata = {
    department = "sales"
  }
}

resource "vault_identity_entity" "bob" {
  name              = "Bob"
  external_policies = true
}

resource "vault_identity_entity_policies" "bob" {
  entity_id = vault_identity_entity.bob.id
  policies  = ["app", "default"]
  exclusive = true
}

resource "vault_identity_entity_alias" "ann" {
  name            = "ann"
  mount_accessor  = vault_auth_backend.userpass.accessor
  canonical_id    = vault_identity_entity.ann.id
  custom_metadata = { seat = "4" }
}

resource "vault_identity_group" "staff" {
  name              = "staff"
  type              = "internal"
  policies          = ["app"]
  member_entity_ids = [vault_identity_entity.ann.id]
  metadata = {
    version = "2"
  }
}

resource "vault_identity_group" "everybody" {
  name                       = "Everybody"
  external_policies          = true
  external_member_entity_ids = true
  external_member_group_ids  = true
}

resource "vault_identity_group_policies" "everybody" {
  group_id  = vault_identity_group.everybody.id
  policies  = ["app"]
  exclusive = false
}

resource "vault_identity_group_member_entity_ids" "everybody" {
  group_id          = vault_identity_group.everybody.id
  member_entity_ids = [vault_identity_entity.bob.id]
  exclusive         = true
}

resource "vault_identity_group_member_group_ids" "everybody" {
  group_id         = vault_identity_group.everybody.id
  member_group_ids = [vault_identity_group.staff.id]
  exclusive        = true
}

resource "vault_identity_group" "outside" {
  name     = "outside"
  type     = "external"
  policies = ["app"]
}

resource "vault_identity_group_alias" "outside" {
  name           = "Developers"
  mount_accessor = vault_ldap_auth_backend.ldap.accessor
  canonical_id   = vault_identity_group.outside.id
}

resource "vault_identity_oidc" "server" {
  issuer = "https://vault.example.com"
}

resource "vault_identity_oidc_key" "key" {
  name             = "key"
  algorithm        = "ES256"
  rotation_period  = 3600
  verification_ttl = 7200
}

resource "vault_identity_oidc_key_allowed_client_id" "role" {
  key_name          = vault_identity_oidc_key.key.name
  allowed_client_id = vault_identity_oidc_role.role.client_id
}

resource "vault_identity_oidc_role" "role" {
  name     = "role"
  key      = vault_identity_oidc_key.key.name
  ttl      = 3600
  template = "{\"name\": {{identity.entity.name}}}"
}

resource "vault_identity_oidc_assignment" "staff" {
  name       = "staff"
  entity_ids = [vault_identity_entity.ann.id]
  group_ids  = [vault_identity_group.staff.id]
}

resource "vault_identity_oidc_key" "sso" {
  name               = "sso"
  allowed_client_ids = ["*"]
}

resource "vault_identity_oidc_client" "app" {
  name             = "app"
  key              = vault_identity_oidc_key.sso.name
  redirect_uris    = ["http://127.0.0.1:9200/callback", "https://app.example.com/callback"]
  assignments      = [vault_identity_oidc_assignment.staff.name]
  id_token_ttl     = 2400
  access_token_ttl = 7200
  client_type      = "confidential"
}

resource "vault_identity_oidc_scope" "groups" {
  name        = "groups"
  description = "Groups of the user"
  template    = "{\"groups\": {{identity.entity.groups.names}}}"
}

resource "vault_identity_oidc_provider" "sso" {
  name               = "sso"
  https_enabled      = false
  issuer_host        = var.address
  allowed_client_ids = [vault_identity_oidc_client.app.client_id]
  scopes_supported   = [vault_identity_oidc_scope.groups.name]
}

resource "vault_identity_mfa_totp" "codes" {
  issuer                  = "Example"
  algorithm               = "SHA256"
  digits                  = 6
  key_size                = 30
  period                  = 60
  qr_size                 = 300
  skew                    = 1
  max_validation_attempts = 7
}

resource "vault_identity_mfa_login_enforcement" "staff" {
  name                  = "staff"
  mfa_method_ids        = [vault_identity_mfa_totp.codes.method_id]
  auth_method_accessors = [vault_auth_backend.cert.accessor]
  identity_group_ids    = [vault_identity_group.staff.id]
}

# Not imported: vault_identity_entity.bob
# Not imported: vault_identity_entity_alias
# Not imported: vault_identity_entity_policies
# Not imported: vault_identity_group.everybody
# Not imported: vault_identity_group_alias
# Not imported: vault_identity_group_member_entity_ids
# Not imported: vault_identity_group_member_group_ids
# Not imported: vault_identity_group_policies
# Not imported: vault_identity_oidc
# Not imported: vault_identity_oidc_assignment
# Not imported: vault_identity_oidc_client
# Not imported: vault_identity_oidc_key_allowed_client_id
# Not imported: vault_identity_oidc_provider
