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

resource "vault_mount" "kv2" {
  path        = "kv2"
  type        = "kv-v2"
  description = "Version 2"
}

resource "vault_mount" "kv2_options" {
  path    = "team/kv"
  type    = "kv"
  options = { version = "2" }
}

resource "vault_kv_secret" "plain" {
  path      = "${vault_mount.kv1.path}/plain"
  data_json = jsonencode({ zip = "zap", number = 3, list = [1, 2] })
}

resource "vault_generic_secret" "plain" {
  path      = "${vault_mount.kv1.path}/generic"
  data_json = jsonencode({ a = "b", nested = { c = true } })
}

resource "vault_generic_secret" "versioned" {
  path                = "${vault_mount.kv2.path}/generic"
  delete_all_versions = true
  data_json           = jsonencode({ a = "b", nested = { c = true } })
}

resource "vault_kv_secret_backend_v2" "config" {
  mount                = vault_mount.kv2.path
  max_versions         = 5
  delete_version_after = 12600
  cas_required         = false
}

resource "vault_kv_secret_v2" "app" {
  mount               = vault_mount.kv2.path
  name                = "app/db"
  delete_all_versions = true
  data_json           = jsonencode({ user = "app", password = "p" })
  custom_metadata {
    max_versions         = 3
    delete_version_after = 3600
    cas_required         = false
    data = {
      owner = "ann"
    }
  }
}

resource "vault_kv_secret_v2" "hidden" {
  mount                = vault_mount.kv2_options.path
  name                 = "hidden"
  data_json_wo         = jsonencode({ password = "p" })
  data_json_wo_version = 1
}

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

resource "vault_mount" "ssh" {
  path = "ssh"
  type = "ssh"
}

resource "vault_ssh_secret_backend_ca" "ca" {
  backend              = vault_mount.ssh.path
  generate_signing_key = true
  key_type             = "ed25519"
}

resource "vault_mount" "ssh_imported" {
  path = "ssh-imported"
  type = "ssh"
}

# The provider replaces the CA unless the server returns the public key with its comment.
resource "vault_ssh_secret_backend_ca" "imported" {
  backend     = vault_mount.ssh_imported.path
  private_key = file(var.ssh_key_file)
  public_key  = file("${var.ssh_key_file}.pub")
}

resource "vault_ssh_secret_backend_role" "people" {
  backend                 = vault_mount.ssh.path
  name                    = "people"
  key_type                = "ca"
  allow_user_certificates = true
  allow_host_certificates = false
  allow_user_key_ids      = true
  allowed_users           = "ubuntu,ec2-user"
  default_user            = "ubuntu"
  default_user_template   = false
  allowed_users_template  = false
  allowed_extensions      = "permit-pty,permit-port-forwarding"
  default_extensions = {
    permit-pty = ""
  }
  default_critical_options = {
    force-command = "/bin/true"
  }
  allowed_critical_options = "force-command"
  allowed_user_key_config {
    type    = "rsa"
    lengths = [2048, 4096]
  }
  allowed_user_key_config {
    type    = "ed25519"
    lengths = [0]
  }
  algorithm_signer    = "default"
  key_id_format       = "{{token_display_name}}-{{public_key_hash}}"
  ttl                 = "3600"
  max_ttl             = "86400"
  not_before_duration = "60"
}

resource "vault_ssh_secret_backend_role" "hosts" {
  backend                  = vault_mount.ssh.path
  name                     = "hosts"
  key_type                 = "ca"
  allow_host_certificates  = true
  allowed_domains          = "example.com,internal"
  allowed_domains_template = true
  allow_subdomains         = true
  allow_bare_domains       = true
  allow_empty_principals   = true
  ttl                      = "3600"
}

resource "vault_ssh_secret_backend_role" "codes" {
  backend           = vault_mount.ssh.path
  name              = "codes"
  key_type          = "otp"
  default_user      = "ubuntu"
  allowed_users     = "ubuntu"
  cidr_list         = "10.0.0.0/8,192.168.1.1/32"
  exclude_cidr_list = ["10.1.0.0/16"]
  port              = 2222
}

resource "vault_mount" "database" {
  path = "database"
  type = "database"
}

resource "vault_database_secret_backend_connection" "postgres" {
  backend                  = vault_mount.database.path
  name                     = "postgres"
  allowed_roles            = ["reader", "static"]
  root_rotation_statements = ["ALTER USER \"{{name}}\" WITH PASSWORD '{{password}}'"]
  verify_connection        = true
  password_policy          = vault_password_policy.long.name
  postgresql {
    connection_url          = var.database.url
    username                = var.database.username
    password                = var.database.password
    max_open_connections    = 4
    max_idle_connections    = 2
    max_connection_lifetime = 60
    username_template       = "v-{{.RoleName | truncate 8}}-{{random 20}}"
    password_authentication = "password"
  }
}

resource "vault_database_secret_backend_connection" "mysql" {
  backend           = vault_mount.database.path
  name              = "mysql"
  allowed_roles     = ["*"]
  verify_connection = false
  mysql {
    connection_url = "{{username}}:{{password}}@tcp(127.0.0.1:1)/"
    username       = "root"
    password       = "secret"
  }
}

resource "vault_database_secret_backend_connection" "mongodb" {
  backend           = vault_mount.database.path
  name              = "mongodb"
  allowed_roles     = ["*"]
  verify_connection = false
  mongodb {
    connection_url = "mongodb://{{username}}:{{password}}@127.0.0.1:1/admin"
    username       = "root"
    password       = "secret"
    write_concern  = jsonencode({ wmode = "majority", wtimeout = 5000 })
  }
}

resource "vault_database_secret_backend_role" "mongodb" {
  backend             = vault_mount.database.path
  name                = "mongodb"
  db_name             = vault_database_secret_backend_connection.mongodb.name
  creation_statements = [jsonencode({ db = "shop", roles = [{ role = "read" }] })]
}

resource "vault_database_secret_backend_role" "reader" {
  backend               = vault_mount.database.path
  name                  = "reader"
  db_name               = vault_database_secret_backend_connection.postgres.name
  creation_statements   = ["CREATE ROLE \"{{name}}\" WITH LOGIN PASSWORD '{{password}}' VALID UNTIL '{{expiration}}';"]
  revocation_statements = ["DROP ROLE \"{{name}}\";"]
  rollback_statements   = ["DROP ROLE IF EXISTS \"{{name}}\";"]
  renew_statements      = ["ALTER ROLE \"{{name}}\" VALID UNTIL '{{expiration}}';"]
  default_ttl           = 3600
  max_ttl               = 7200
}

resource "vault_database_secret_backend_static_role" "static" {
  backend             = vault_mount.database.path
  name                = "static"
  db_name             = vault_database_secret_backend_connection.postgres.name
  username            = "static"
  rotation_period     = 3600
  rotation_statements = ["ALTER USER \"{{name}}\" WITH PASSWORD '{{password}}';"]
}

resource "vault_database_secret_backend_static_role" "scheduled" {
  backend           = vault_mount.database.path
  name              = "scheduled"
  db_name           = vault_database_secret_backend_connection.mysql_static.name
  username          = "static2"
  rotation_schedule = "0 0 * * SAT"
  rotation_window   = 3600
}

resource "vault_database_secret_backend_connection" "mysql_static" {
  backend       = vault_mount.database.path
  name          = "postgres2"
  allowed_roles = ["*"]
  postgresql {
    connection_url      = var.database.url
    username            = var.database.username
    password_wo         = var.database.password
    password_wo_version = 1
  }
}

resource "vault_database_secrets_mount" "databases" {
  path        = "databases"
  description = "With its connections"
  postgresql {
    name              = "one"
    connection_url    = var.database.url
    username          = var.database.username
    password          = var.database.password
    allowed_roles     = ["dev"]
    verify_connection = true
  }
}

resource "vault_ssh_secret_backend_role" "with_spaces" {
  backend                 = vault_mount.ssh.path
  name                    = "with-spaces"
  key_type                = "ca"
  allow_user_certificates = true
  allowed_users           = "ann, bob"
  allowed_extensions      = "permit-pty, permit-user-rc"
}
