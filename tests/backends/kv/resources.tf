resource "vault_mount" "kv1" {
  path                         = "kv1"
  type                         = "kv"
  options                      = { version = "1" }
  description                  = "Version 1"
  default_lease_ttl_seconds    = 3600
  max_lease_ttl_seconds        = 86400
  audit_non_hmac_request_keys  = ["comment"]
  audit_non_hmac_response_keys = ["comment"]
  passthrough_request_headers  = ["X-Client"]
  allowed_response_headers     = ["X-Server"]
  listing_visibility           = "unauth"
}

resource "vault_kv_secret" "plain" {
  path      = "${vault_mount.kv1.path}/plain"
  data_json = jsonencode({ zip = "zap", number = 3, list = [1, 2] })
}

resource "vault_generic_secret" "plain" {
  path      = "${vault_mount.kv1.path}/generic"
  data_json = jsonencode({ a = "b", nested = { c = true } })
}
