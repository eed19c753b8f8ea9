resource "vault_mount" "root" {
  path                  = "pki"
  type                  = "pki"
  max_lease_ttl_seconds = 315360000
}

resource "vault_mount" "intermediate" {
  path                  = "pki-int"
  type                  = "pki"
  max_lease_ttl_seconds = 157680000
}

resource "vault_mount" "imported" {
  path = "pki-imported"
  type = "pki"
}

resource "vault_pki_secret_backend_root_cert" "root" {
  backend                   = vault_mount.root.path
  type                      = "internal"
  common_name               = "Example Root"
  alt_names                 = ["root.example.com"]
  ip_sans                   = ["127.0.0.1"]
  uri_sans                  = ["urn:root"]
  ttl                       = "315360000"
  format                    = "pem"
  key_type                  = "ec"
  key_bits                  = 384
  max_path_length           = 2
  exclude_cn_from_sans      = true
  ou                        = "Unit"
  organization              = "Example"
  country                   = "DE"
  locality                  = "Berlin"
  province                  = "Berlin"
  permitted_dns_domains     = ["example.com"]
  excluded_dns_domains      = ["bad.example.com"]
  excluded_ip_ranges        = ["10.0.0.0/8"]
  permitted_email_addresses = ["example.com"]
  excluded_uri_domains      = ["bad.example.com"]
  key_usage                 = ["CertSign", "CRLSign", "DigitalSignature"]
  not_before_duration       = "40s"
  issuer_name               = "root"
  key_name                  = "root"
}

resource "vault_pki_secret_backend_intermediate_cert_request" "intermediate" {
  backend               = vault_mount.intermediate.path
  type                  = "internal"
  common_name           = "int.example.com"
  alt_names             = ["int2.example.com"]
  key_type              = "rsa"
  key_bits              = 2048
  organization          = "Example"
  add_basic_constraints = true
  key_name              = "intermediate"
}

resource "vault_pki_secret_backend_root_sign_intermediate" "intermediate" {
  backend         = vault_mount.root.path
  csr             = vault_pki_secret_backend_intermediate_cert_request.intermediate.csr
  common_name     = "int.example.com"
  organization    = "Example"
  ttl             = "43800h"
  max_path_length = 0
  revoke          = true
  issuer_ref      = vault_pki_secret_backend_root_cert.root.issuer_id
}

resource "vault_pki_secret_backend_intermediate_set_signed" "intermediate" {
  backend     = vault_mount.intermediate.path
  certificate = vault_pki_secret_backend_root_sign_intermediate.intermediate.certificate
}

resource "vault_pki_secret_backend_issuer" "intermediate" {
  backend                        = vault_mount.intermediate.path
  issuer_ref                     = vault_pki_secret_backend_intermediate_set_signed.intermediate.imported_issuers[0]
  issuer_name                    = "intermediate"
  leaf_not_after_behavior        = "truncate"
  revocation_signature_algorithm = "SHA256WithRSA"
  usage                          = "crl-signing,issuing-certificates,ocsp-signing,read-only"
  issuing_certificates           = ["http://ca.example.com/ca"]
  crl_distribution_points        = ["http://ca.example.com/crl"]
  ocsp_servers                   = ["http://ca.example.com/ocsp"]
}

resource "vault_pki_secret_backend_config_issuers" "intermediate" {
  backend                       = vault_mount.intermediate.path
  default                       = vault_pki_secret_backend_issuer.intermediate.issuer_id
  default_follows_latest_issuer = true
}

resource "vault_pki_secret_backend_config_ca" "imported" {
  backend    = vault_mount.imported.path
  pem_bundle = "${var.authority.key}${var.authority.certificate}"
}

resource "vault_pki_secret_backend_key" "spare" {
  backend  = vault_mount.imported.path
  type     = "exported"
  key_type = "ec"
  key_bits = 256
  key_name = "spare"
}

resource "vault_pki_secret_backend_config_urls" "root" {
  backend                 = vault_mount.root.path
  issuing_certificates    = ["http://127.0.0.1:8200/v1/pki/ca"]
  crl_distribution_points = ["http://127.0.0.1:8200/v1/pki/crl"]
  ocsp_servers            = ["http://127.0.0.1:8200/v1/pki/ocsp"]
  enable_templating       = true
}

resource "vault_pki_secret_backend_crl_config" "root" {
  backend                   = vault_mount.root.path
  expiry                    = "72h"
  ocsp_expiry               = "24h"
  auto_rebuild              = true
  auto_rebuild_grace_period = "24h"
  enable_delta              = true
  delta_rebuild_interval    = "18m"
  max_crl_entries           = 5000
}

resource "vault_pki_secret_backend_config_cluster" "intermediate" {
  backend  = vault_mount.intermediate.path
  path     = "https://ca.example.com/v1/pki-int"
  aia_path = "http://ca.example.com/v1/pki-int"
}

resource "vault_pki_secret_backend_config_acme" "intermediate" {
  backend                       = vault_pki_secret_backend_config_cluster.intermediate.backend
  enabled                       = true
  allowed_issuers               = ["*"]
  allowed_roles                 = ["*"]
  allow_role_ext_key_usage      = false
  default_directory_policy      = "sign-verbatim"
  eab_policy                    = "always-required"
  max_ttl                       = 86400
  challenge_permitted_ip_ranges = ["10.0.0.0/8"]
  challenge_excluded_ip_ranges  = ["10.1.0.0/16"]
  dns_resolver                  = "127.0.0.1:53"
}

resource "vault_pki_secret_backend_acme_eab" "client" {
  backend = vault_pki_secret_backend_config_acme.intermediate.backend
  role    = vault_pki_secret_backend_role.web.name
}

resource "vault_pki_secret_backend_config_auto_tidy" "root" {
  backend            = vault_mount.root.path
  enabled            = true
  interval_duration  = "12h"
  tidy_cert_store    = true
  tidy_revoked_certs = true
  safety_buffer      = "72h"
  pause_duration     = "0s"
}

resource "vault_pki_secret_backend_role" "web" {
  backend                            = vault_mount.intermediate.path
  name                               = "web"
  ttl                                = 3600
  max_ttl                            = 86400
  allow_ip_sans                      = true
  allow_localhost                    = false
  allowed_domains                    = ["example.com", "internal.example"]
  allow_subdomains                   = true
  allow_bare_domains                 = true
  allow_glob_domains                 = true
  allow_wildcard_certificates        = false
  allowed_uri_sans                   = ["spiffe://example.com/*"]
  allowed_other_sans                 = ["1.3.6.1.4.1.311.20.2.3;UTF8:*@example.com"]
  allowed_user_ids                   = ["123"]
  allowed_serial_numbers             = ["*"]
  basic_constraints_valid_for_non_ca = true
  cn_validations                     = ["hostname"]
  key_type                           = "ec"
  key_bits                           = 256
  signature_bits                     = 256
  key_usage                          = ["DigitalSignature", "KeyAgreement"]
  ext_key_usage                      = ["ServerAuth"]
  ext_key_usage_oids                 = ["1.3.6.1.5.5.7.3.1"]
  server_flag                        = true
  client_flag                        = false
  organization                       = ["Example"]
  ou                                 = ["Web"]
  country                            = ["DE"]
  locality                           = ["Berlin"]
  province                           = ["Berlin"]
  street_address                     = ["Street 1"]
  postal_code                        = ["10115"]
  generate_lease                     = true
  no_store                           = false
  require_cn                         = false
  serial_number_source               = "json-csr"
  use_pss                            = false
  not_before_duration                = "20s"
  issuer_ref                         = vault_pki_secret_backend_config_issuers.intermediate.default
  policy_identifier {
    oid    = "1.3.6.1.4.1.7.8"
    cps    = "https://example.com/policy"
    notice = "For tests, only"
  }
  policy_identifier {
    oid = "1.3.6.1.4.1.44947.1.2.4"
  }
}

resource "vault_pki_secret_backend_role" "simple" {
  backend            = vault_mount.root.path
  name               = "simple"
  allow_any_name     = true
  policy_identifiers = ["1.3.6.1.4.1.7.8", "1.3.6.1.4.1.7.9"]
}

resource "vault_pki_secret_backend_cert" "app" {
  backend     = vault_mount.intermediate.path
  name        = vault_pki_secret_backend_role.web.name
  common_name = "app.example.com"
  alt_names   = ["app2.example.com"]
  ip_sans     = ["127.0.0.1"]
  uri_sans    = ["spiffe://example.com/app"]
  ttl         = "3000s"
  revoke      = true
}

resource "vault_pki_secret_backend_sign" "app" {
  depends_on  = [vault_pki_secret_backend_root_cert.root]
  backend     = vault_mount.root.path
  name        = vault_pki_secret_backend_role.simple.name
  csr         = vault_pki_secret_backend_intermediate_cert_request.intermediate.csr
  common_name = "signed.example.com"
  ttl         = "3000s"
}

resource "vault_pki_secret_backend_role" "ed25519" {
  backend  = vault_mount.root.path
  name     = "ed25519"
  key_type = "ed25519"
}

# Not imported: vault_pki_secret_backend_acme_eab
# Not imported: vault_pki_secret_backend_cert
# Not imported: vault_pki_secret_backend_config_ca
# Not imported: vault_pki_secret_backend_crl_config
# Not imported: vault_pki_secret_backend_intermediate_cert_request
# Not imported: vault_pki_secret_backend_intermediate_set_signed
# Not imported: vault_pki_secret_backend_issuer
# Not imported: vault_pki_secret_backend_key
# Not imported: vault_pki_secret_backend_root_cert
# Not imported: vault_pki_secret_backend_root_sign_intermediate
# Not imported: vault_pki_secret_backend_sign
