# These two resources do not call Consul.
resource "vault_consul_secret_backend" "consul" {
  address                   = "127.0.0.1:1"
  token                     = "sesame"
  default_lease_ttl_seconds = 600
}

resource "vault_consul_secret_backend_role" "app" {
  backend            = vault_consul_secret_backend.consul.path
  name               = "app"
  consul_policies    = ["web"]
  service_identities = ["web:dc1,dc2"]
  node_identities    = ["one:dc1"]
  ttl                = 300
  local              = true
}

# Not imported: vault_consul_secret_backend
