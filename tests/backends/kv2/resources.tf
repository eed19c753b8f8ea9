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

# Not imported: vault_generic_secret.versioned
# Not imported: vault_kv_secret_v2
# Not imported: vault_mount.kv2
