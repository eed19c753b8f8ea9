# No resource makes the server ask the cloud.

resource "vault_auth_backend" "azure" {
  for_each = toset(["azure", "azure-with-secret"])
  type     = "azure"
  path     = each.key
}

resource "vault_azure_auth_backend_config" "azure" {
  backend         = vault_auth_backend.azure["azure"].path
  tenant_id       = "shop"
  resource        = "https://management.chinacloudapi.cn/"
  environment     = "AzureChinaCloud"
  max_retries     = 5
  retry_delay     = 2
  max_retry_delay = 30
}

resource "vault_azure_auth_backend_config" "with_secret" {
  backend       = vault_auth_backend.azure["azure-with-secret"].path
  tenant_id     = "shop"
  resource      = "https://management.azure.com/"
  client_id     = "vault"
  client_secret = "unused"
}

resource "vault_azure_auth_backend_role" "web" {
  backend                     = vault_auth_backend.azure["azure"].path
  role                        = "web"
  bound_service_principal_ids = ["of-web-1"]
  bound_group_ids             = ["staff"]
  bound_subscription_ids      = ["sub-1"]
  bound_resource_groups       = ["shop"]
  bound_locations             = ["westeurope"]
  bound_scale_sets            = ["pool"]
  token_policies              = ["app"]
}

# Not imported: vault_azure_auth_backend_config.with_secret
