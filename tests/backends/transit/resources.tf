resource "vault_mount" "transit" {
  path = "transit"
  type = "transit"
}

resource "vault_transit_secret_cache_config" "cache" {
  backend = vault_mount.transit.path
  size    = 500
}

resource "vault_transit_secret_backend_key" "keys" {
  for_each = toset([
    "aes128-gcm96", "aes256-gcm96", "chacha20-poly1305", "ed25519", "ecdsa-p256", "ecdsa-p384", "ecdsa-p521", "rsa-2048",
  ])
  backend                = vault_mount.transit.path
  name                   = each.key
  type                   = each.key
  exportable             = true
  allow_plaintext_backup = true
  deletion_allowed       = true
  auto_rotate_period     = 86400
}

resource "vault_transit_secret_backend_key" "hmac" {
  backend          = vault_mount.transit.path
  name             = "hmac"
  type             = "hmac"
  key_size         = 48
  deletion_allowed = true
}

resource "vault_transit_secret_backend_key" "convergent" {
  backend               = vault_mount.transit.path
  name                  = "convergent"
  derived               = true
  convergent_encryption = true
  deletion_allowed      = true
}

# Not imported: vault_transit_secret_cache_config
