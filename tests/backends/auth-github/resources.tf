# No resource makes the server ask the cloud.

resource "vault_github_auth_backend" "github" {
  organization    = "shop"
  organization_id = 7
  base_url        = "https://github.test/api/v3/"
  token_policies  = ["member"]
  token_ttl       = 600
}

resource "vault_github_team" "web" {
  backend  = vault_github_auth_backend.github.id
  team     = "web-team"
  policies = ["web", "deploy"]
}

resource "vault_github_user" "ann" {
  backend  = vault_github_auth_backend.github.id
  user     = "ann"
  policies = ["own"]
}
