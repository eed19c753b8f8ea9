resource "vault_ldap_secret_backend" "directory" {
  path                             = "directory"
  url                              = var.directory_url
  binddn                           = "cn=admin,dc=shop"
  bindpass                         = "sesame"
  userdn                           = "ou=people,dc=shop"
  userattr                         = "uid"
  schema                           = "openldap"
  connection_timeout               = 10
  request_timeout                  = 20
  skip_static_role_import_rotation = false
}

resource "vault_ldap_secret_backend_static_role" "ann" {
  mount           = vault_ldap_secret_backend.directory.path
  role_name       = "ann"
  username        = "Ann"
  dn              = "uid=Ann,ou=people,dc=shop"
  rotation_period = 3600
}

resource "vault_ldap_secret_backend_dynamic_role" "app" {
  mount             = vault_ldap_secret_backend.directory.path
  role_name         = "app"
  creation_ldif     = "dn: cn={{.Username}},dc=shop\nobjectClass: person\nsn: app\nuserPassword: {{.Password}}\n"
  deletion_ldif     = "dn: cn={{.Username}},dc=shop\nchangetype: delete\n"
  rollback_ldif     = "dn: cn={{.Username}},dc=shop\nchangetype: delete\n"
  username_template = "v-{{random 12}}"
  default_ttl       = 600
  max_ttl           = 3600
}

resource "vault_ldap_secret_backend_library_set" "team" {
  mount                        = vault_ldap_secret_backend.directory.path
  name                         = "team"
  service_account_names        = ["carl", "bob"]
  ttl                          = 600
  max_ttl                      = 3600
  disable_check_in_enforcement = true
}

# Not imported: vault_ldap_secret_backend
# Not imported: vault_ldap_secret_backend_dynamic_role
# Not imported: vault_ldap_secret_backend_library_set
# Not imported: vault_ldap_secret_backend_static_role
