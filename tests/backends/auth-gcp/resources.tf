# No resource makes the server ask the cloud.

resource "vault_gcp_auth_backend" "with_key" {
  path = "gcp-with-key"
  credentials = jsonencode({
    client_email   = "vault@shop.iam.gserviceaccount.com"
    client_id      = "100"
    private_key    = "unused"
    private_key_id = "k1"
    project_id     = "shop"
  })
}

resource "vault_gcp_auth_backend" "gcp" {
  iam_alias    = "unique_id"
  gce_alias    = "instance_id"
  iam_metadata = ["role", "project_id"]
  gce_metadata = ["zone"]
  custom_endpoint {
    api     = "https://api.google.test"
    iam     = "https://iam.google.test"
    crm     = "https://crm.google.test"
    compute = "https://compute.google.test/compute/v1/"
  }
}

resource "vault_gcp_auth_backend_role" "iam" {
  backend                = vault_gcp_auth_backend.gcp.path
  role                   = "iam"
  type                   = "iam"
  bound_service_accounts = ["web@shop.iam.gserviceaccount.com"]
  bound_projects         = ["shop"]
  add_group_aliases      = true
  allow_gce_inference    = true
  max_jwt_exp            = "600"
  token_policies         = ["app"]
}

resource "vault_gcp_auth_backend_role" "gce" {
  backend               = vault_gcp_auth_backend.gcp.path
  role                  = "gce"
  type                  = "gce"
  bound_projects        = ["shop"]
  bound_regions         = ["europe-west1"]
  bound_instance_groups = ["web"]
  bound_labels          = ["tier:web", "stage:prod"]
  token_ttl             = 60
}

# Not imported: vault_gcp_auth_backend.with_key
