resource "vault_policy" "app" {
  name   = "app"
  policy = <<-EOT
    # Comments and line ends are kept.
    path "secret/data/app/*" {
      capabilities = ["read", "list"]
    }
  EOT
}

resource "vault_password_policy" "long" {
  name   = "long"
  policy = <<-EOT
    length = 24
    rule "charset" {
      charset   = "abcdefghijklmnopqrstuvwxyz0123456789"
      min-chars = 1
    }
  EOT
}

resource "vault_token_auth_backend_role" "jobs" {
  role_name                = "jobs"
  allowed_policies         = [vault_policy.app.name, "default"]
  disallowed_policies      = ["root-like"]
  allowed_policies_glob    = ["app-*"]
  disallowed_policies_glob = ["admin-*"]
  allowed_entity_aliases   = ["job-*"]
  orphan                   = true
  renewable                = true
  path_suffix              = "suffix"
  token_bound_cidrs        = ["127.0.0.1/32", "10.0.0.0/8"]
  token_explicit_max_ttl   = 7200
  token_period             = 600
  token_num_uses           = 5
  token_type               = "service"
}

resource "vault_token" "job" {
  policies          = [vault_policy.app.name]
  display_name      = "job"
  no_parent         = true
  no_default_policy = true
  renewable         = true
  ttl               = "24h"
  explicit_max_ttl  = "48h"
  renew_min_lease   = 3600
  renew_increment   = 7200
  metadata = {
    team = "jobs"
  }
}

resource "vault_token" "wrapped" {
  policies     = [vault_policy.app.name]
  wrapping_ttl = "60m"
  ttl          = "24h"
}

resource "vault_generic_endpoint" "user" {
  path                 = "auth/${vault_auth_backend.userpass.path}/users/ann"
  ignore_absent_fields = true
  data_json            = jsonencode({ token_policies = ["app"], password = "changeme" })
}

resource "vault_generic_endpoint" "login" {
  depends_on     = [vault_generic_endpoint.user]
  path           = "auth/${vault_auth_backend.userpass.path}/login/ann"
  disable_read   = true
  disable_delete = true
  data_json      = jsonencode({ password = "changeme" })
}

# Not imported: vault_generic_endpoint
# Not imported: vault_token
