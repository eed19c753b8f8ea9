# These two resources do not call Nomad.
resource "vault_nomad_secret_backend" "nomad" {
  address = "http://127.0.0.1:1"
  token   = "sesame"
  ttl     = 300
  max_ttl = 600
}

resource "vault_nomad_secret_role" "app" {
  backend  = vault_nomad_secret_backend.nomad.backend
  role     = "app"
  type     = "client"
  policies = ["web"]
}

# Not imported: vault_nomad_secret_backend
