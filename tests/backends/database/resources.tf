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

# Not imported: vault_database_secret_backend_connection
# Not imported: vault_database_secrets_mount
