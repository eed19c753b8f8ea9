resource "vault_namespace" "shop" {
  path = "shop"
  custom_metadata = {
    owner = "ann"
  }
}

# Terraform creates these at the same time.
resource "vault_namespace" "stage" {
  for_each  = toset(["dev", "test", "prod"])
  namespace = vault_namespace.shop.path
  path      = each.key
}

resource "vault_mount" "of_stage" {
  for_each  = vault_namespace.stage
  namespace = each.value.path_fq
  path      = "kv"
  type      = "kv"
}

# An import takes its namespace only from the environment.
# Not imported: vault_mount.of_stage
# Not imported: vault_namespace.stage
