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

# Not imported: vault_ldap_auth_backend.ldap
