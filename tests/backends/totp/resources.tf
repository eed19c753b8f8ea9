resource "vault_mount" "totp" {
  path = "totp"
  type = "totp"
}

resource "vault_generic_endpoint" "totp" {
  path                 = "${vault_mount.totp.path}/keys/ann"
  ignore_absent_fields = true
  data_json            = jsonencode({ generate = true, issuer = "Example", account_name = "ann@example.com", exported = false })
  disable_read         = true
}

# Not imported: vault_generic_endpoint
