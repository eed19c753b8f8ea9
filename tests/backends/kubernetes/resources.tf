# These two resources do not call Kubernetes.
resource "vault_kubernetes_secret_backend" "cluster" {
  path                 = "kubernetes"
  kubernetes_host      = "https://127.0.0.1:1"
  service_account_jwt  = "sesame"
  disable_local_ca_jwt = true
}

resource "vault_kubernetes_secret_backend_role" "app" {
  backend                       = vault_kubernetes_secret_backend.cluster.path
  name                          = "app"
  allowed_kubernetes_namespaces = ["shop"]
  kubernetes_role_name          = "view"
  kubernetes_role_type          = "ClusterRole"
  token_default_ttl             = 600
  extra_labels                  = { team = "web" }
}

# Not imported: vault_kubernetes_secret_backend
