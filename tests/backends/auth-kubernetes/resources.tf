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

# Not imported: vault_kubernetes_auth_backend_config
