resource "vault_auth_backend" "approle" {
  type = "approle"
}

resource "vault_approle_auth_backend_role" "web" {
  backend                 = vault_auth_backend.approle.path
  role_name               = "Web"
  role_id                 = "web-servers"
  bind_secret_id          = true
  secret_id_bound_cidrs   = ["10.0.0.1/32", "127.0.0.0/8"]
  secret_id_num_uses      = 10
  secret_id_ttl           = 86400
  token_bound_cidrs       = ["10.0.0.1/32", "127.0.0.0/8"]
  token_policies          = ["default", "app"]
  token_ttl               = 600
  token_max_ttl           = 3600
  token_explicit_max_ttl  = 7200
  token_no_default_policy = true
  token_num_uses          = 7
  token_type              = "service"
}

resource "vault_approle_auth_backend_role" "simple" {
  backend        = vault_auth_backend.approle.path
  role_name      = "simple"
  token_policies = ["default"]
}

resource "vault_approle_auth_backend_role_secret_id" "web" {
  backend           = vault_auth_backend.approle.path
  role_name         = vault_approle_auth_backend_role.web.role_name
  cidr_list         = ["10.0.0.1/32", "127.0.0.0/8"]
  token_bound_cidrs = ["10.0.0.1/32", "127.0.0.0/8"]
  metadata          = jsonencode({ team = "web" })
  num_uses          = 5
  ttl               = 3600
}

resource "vault_approle_auth_backend_role_secret_id" "own" {
  backend   = vault_auth_backend.approle.path
  role_name = vault_approle_auth_backend_role.simple.role_name
  secret_id = "a-secret-id-of-the-users-choice"
}

resource "vault_approle_auth_backend_role_secret_id" "wrapped" {
  backend               = vault_auth_backend.approle.path
  role_name             = vault_approle_auth_backend_role.simple.role_name
  wrapping_ttl          = "60m"
  with_wrapped_accessor = true
}

resource "vault_approle_auth_backend_login" "simple" {
  backend   = vault_auth_backend.approle.path
  role_id   = vault_approle_auth_backend_role.simple.role_id
  secret_id = vault_approle_auth_backend_role_secret_id.own.secret_id
}

# Not imported: vault_approle_auth_backend_login
# Not imported: vault_approle_auth_backend_role_secret_id
