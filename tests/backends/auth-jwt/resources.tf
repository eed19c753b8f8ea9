resource "vault_jwt_auth_backend" "jwt" {
  path                   = "jwt"
  description            = "Tokens of the CI"
  jwt_validation_pubkeys = [trimspace(var.public_key)]
  bound_issuer           = "https://ci.example.com"
  jwt_supported_algs     = ["RS256", "ES256"]
  default_role           = "ci"
  tune {
    listing_visibility = "unauth"
    default_lease_ttl  = "1h"
    max_lease_ttl      = "2h"
    token_type         = "default-service"
  }
}

resource "vault_jwt_auth_backend_role" "ci" {
  backend                 = vault_jwt_auth_backend.jwt.path
  role_name               = "ci"
  role_type               = "jwt"
  user_claim              = "/user/name"
  user_claim_json_pointer = true
  groups_claim            = "groups"
  bound_audiences         = ["https://vault.example.com", "other"]
  bound_subject           = "project:1"
  bound_claims_type       = "glob"
  bound_claims            = { ref = "refs/heads/*,main", team = "a" }
  claim_mappings          = { email = "email", "/user/id" = "id" }
  clock_skew_leeway       = 10
  expiration_leeway       = 20
  not_before_leeway       = 30
  token_policies          = ["default", "app"]
  token_ttl               = 300
  token_bound_cidrs       = ["10.0.0.1/32", "127.0.0.0/8"]
}

resource "vault_jwt_auth_backend" "oidc" {
  depends_on         = [vault_identity_oidc_provider.sso]
  path               = "oidc"
  type               = "oidc"
  oidc_discovery_url = vault_identity_oidc_provider.sso.issuer
  oidc_client_id     = vault_identity_oidc_client.app.client_id
  oidc_client_secret = vault_identity_oidc_client.app.client_secret
  bound_issuer       = vault_identity_oidc_provider.sso.issuer
  default_role       = "people"
  namespace_in_state = false
}

resource "vault_jwt_auth_backend_role" "people" {
  backend               = vault_jwt_auth_backend.oidc.path
  role_name             = "people"
  role_type             = "oidc"
  user_claim            = "sub"
  oidc_scopes           = ["profile", "email"]
  allowed_redirect_uris = ["http://localhost:8250/oidc/callback", "https://vault.example.com/ui/vault/auth/oidc/oidc/callback"]
  verbose_oidc_logging  = true
  max_age               = 600
  token_policies        = ["default"]
}

# Not imported: vault_jwt_auth_backend
