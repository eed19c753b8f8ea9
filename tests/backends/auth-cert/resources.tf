resource "vault_auth_backend" "cert" {
  type = "cert"
}

resource "vault_cert_auth_backend_role" "machines" {
  backend                      = vault_auth_backend.cert.path
  name                         = "machines"
  certificate                  = var.authority.certificate
  display_name                 = "Machines"
  allowed_names                = ["*.example.com"]
  allowed_common_names         = ["*.example.com"]
  allowed_dns_sans             = ["*.example.com"]
  allowed_email_sans           = ["*@example.com"]
  allowed_uri_sans             = ["spiffe://example.com/*"]
  allowed_organizational_units = ["Machines"]
  required_extensions          = ["1.2.3.4:text*"]
  ocsp_enabled                 = false
  ocsp_fail_open               = false
  ocsp_query_all_servers       = true
  ocsp_servers_override        = ["http://ocsp.example.com"]
  ocsp_ca_certificates         = var.authority.certificate
  token_ttl                    = 300
  token_max_ttl                = 600
  token_policies               = ["default", "app"]
  token_bound_cidrs            = ["10.0.0.1/32", "127.0.0.0/8"]
}

# Not imported: vault_cert_auth_backend_role
