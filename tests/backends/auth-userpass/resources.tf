resource "vault_auth_backend" "userpass" {
  type        = "userpass"
  path        = "people"
  description = "Passwords"
  tune {
    default_lease_ttl            = "10m"
    max_lease_ttl                = "90m"
    listing_visibility           = "unauth"
    token_type                   = "default-service"
    audit_non_hmac_request_keys  = ["comment"]
    audit_non_hmac_response_keys = ["comment"]
    passthrough_request_headers  = ["X-Client"]
    allowed_response_headers     = ["X-Server"]
  }
}

# Not imported: vault_auth_backend.userpass
