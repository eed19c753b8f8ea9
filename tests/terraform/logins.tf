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

resource "vault_ldap_auth_backend" "ldap" {
  path                        = "ldap"
  url                         = "ldaps://directory.example.org/"
  description                 = "Directory"
  starttls                    = false
  insecure_tls                = false
  tls_min_version             = "tls12"
  tls_max_version             = "tls13"
  certificate                 = var.authority.certificate
  binddn                      = "cn=reader,dc=example,dc=org"
  bindpass                    = "secret"
  userdn                      = "OU=Users,OU=Accounts,DC=example,DC=org"
  userattr                    = "sAMAccountName"
  userfilter                  = "({{.UserAttr}}={{.Username}})"
  upndomain                   = "EXAMPLE.ORG"
  discoverdn                  = false
  deny_null_bind              = true
  groupdn                     = "OU=Groups,DC=example,DC=org"
  groupfilter                 = "(&(objectClass=group)(member:1.2.840.113556.1.4.1941:={{.UserDN}}))"
  groupattr                   = "cn"
  username_as_alias           = true
  use_token_groups            = true
  enable_samaccountname_login = true
  case_sensitive_names        = true
  anonymous_group_search      = false
  max_page_size               = 500
  connection_timeout          = 20
  request_timeout             = 60
  dereference_aliases         = "always"
  token_ttl                   = 300
  token_policies              = ["default"]
}

resource "vault_ldap_auth_backend" "simple" {
  path   = "ldap2"
  url    = "ldap://directory.example.org"
  userdn = "dc=example,dc=org"
}

resource "vault_ldap_auth_backend_user" "ann" {
  backend  = vault_ldap_auth_backend.ldap.path
  username = "Ann"
  policies = ["dba", "sysops"]
  groups   = ["dba", "Accounts"]
}

resource "vault_ldap_auth_backend_group" "dba" {
  backend   = vault_ldap_auth_backend.ldap.path
  groupname = "DBA"
  policies  = ["dba"]
}

resource "vault_jwt_auth_backend" "jwt" {
  path                   = "jwt"
  description            = "Tokens of the CI"
  jwt_validation_pubkeys = [trimspace(var.public_key)]
  bound_issuer           = "https://ci.example.com"
  jwt_supported_algs     = ["RS256", "ES256"]
  default_role           = "ci"
  tune {
    listing_visibility = "unauth"
    default_lease_ttl  = "1h"
    max_lease_ttl      = "2h"
    token_type         = "default-service"
  }
}

resource "vault_jwt_auth_backend_role" "ci" {
  backend                 = vault_jwt_auth_backend.jwt.path
  role_name               = "ci"
  role_type               = "jwt"
  user_claim              = "/user/name"
  user_claim_json_pointer = true
  groups_claim            = "groups"
  bound_audiences         = ["https://vault.example.com", "other"]
  bound_subject           = "project:1"
  bound_claims_type       = "glob"
  bound_claims            = { ref = "refs/heads/*,main", team = "a" }
  claim_mappings          = { email = "email", "/user/id" = "id" }
  clock_skew_leeway       = 10
  expiration_leeway       = 20
  not_before_leeway       = 30
  token_policies          = ["default", "app"]
  token_ttl               = 300
  token_bound_cidrs       = ["10.0.0.1/32", "127.0.0.0/8"]
}

resource "vault_jwt_auth_backend" "oidc" {
  depends_on         = [vault_identity_oidc_provider.sso]
  path               = "oidc"
  type               = "oidc"
  oidc_discovery_url = vault_identity_oidc_provider.sso.issuer
  oidc_client_id     = vault_identity_oidc_client.app.client_id
  oidc_client_secret = vault_identity_oidc_client.app.client_secret
  bound_issuer       = vault_identity_oidc_provider.sso.issuer
  default_role       = "people"
  namespace_in_state = false
}

resource "vault_jwt_auth_backend_role" "people" {
  backend               = vault_jwt_auth_backend.oidc.path
  role_name             = "people"
  role_type             = "oidc"
  user_claim            = "sub"
  oidc_scopes           = ["profile", "email"]
  allowed_redirect_uris = ["http://localhost:8250/oidc/callback", "https://vault.example.com/ui/vault/auth/oidc/oidc/callback"]
  verbose_oidc_logging  = true
  max_age               = 600
  token_policies        = ["default"]
}

resource "vault_auth_backend" "kubernetes" {
  type = "kubernetes"
}

resource "vault_kubernetes_auth_backend_config" "cluster" {
  backend                           = vault_auth_backend.kubernetes.path
  kubernetes_host                   = "https://kubernetes.example.com:6443"
  kubernetes_ca_cert                = var.authority.certificate
  token_reviewer_jwt                = "eyJhbGciOiJSUzI1NiJ9.e30.c2ln"
  issuer                            = "https://kubernetes.default.svc"
  disable_iss_validation            = true
  disable_local_ca_jwt              = true
  pem_keys                          = [trimspace(var.public_key)]
  use_annotations_as_alias_metadata = true
}

resource "vault_kubernetes_auth_backend_role" "app" {
  backend                                  = vault_auth_backend.kubernetes.path
  role_name                                = "app"
  bound_service_account_names              = ["app", "web"]
  bound_service_account_namespaces         = ["default", "apps"]
  audience                                 = "vault"
  bound_service_account_namespace_selector = "{\"matchLabels\":{\"team\":\"apps\"}}"
  alias_name_source                        = "serviceaccount_name"
  token_ttl                                = 3600
  token_policies                           = ["default", "app"]
}

resource "vault_auth_backend" "aws" {
  type = "aws"
}

resource "vault_aws_auth_backend_client" "client" {
  backend                    = vault_auth_backend.aws.path
  access_key                 = "AKIAEXAMPLE"
  secret_key                 = "secret"
  ec2_endpoint               = "https://ec2.eu-west-1.amazonaws.com"
  iam_endpoint               = "https://iam.amazonaws.com"
  sts_endpoint               = "https://sts.eu-west-1.amazonaws.com"
  sts_region                 = "eu-west-1"
  iam_server_id_header_value = "vault.example.com"
  max_retries                = 3
  allowed_sts_header_values  = ["X-Custom"]
  use_sts_region_from_client = false
}

resource "vault_aws_auth_backend_config_identity" "identity" {
  backend      = vault_auth_backend.aws.path
  iam_alias    = "unique_id"
  iam_metadata = ["inferred_aws_region", "account_id"]
  ec2_alias    = "role_id"
  ec2_metadata = ["instance_id", "account_id"]
}

resource "vault_auth_backend" "aws2" {
  type = "aws"
  path = "aws2"
}

resource "vault_aws_auth_backend_config_identity" "without_ec2" {
  backend      = vault_auth_backend.aws2.path
  iam_metadata = ["client_arn"]
}

resource "vault_aws_auth_backend_sts_role" "other" {
  backend     = vault_auth_backend.aws.path
  account_id  = "123456789012"
  sts_role    = "arn:aws:iam::123456789012:role/vault"
  external_id = "outside"
}

resource "vault_aws_auth_backend_role" "iam" {
  backend                  = vault_auth_backend.aws.path
  role                     = "iam"
  auth_type                = "iam"
  bound_iam_principal_arns = ["arn:aws:iam::123456789012:role/app"]
  resolve_aws_unique_ids   = false
  token_ttl                = 60
  token_max_ttl            = 120
  token_policies           = ["default", "app"]
}
