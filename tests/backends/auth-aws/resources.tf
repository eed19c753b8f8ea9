resource "vault_auth_backend" "aws" {
  type = "aws"
}

resource "vault_aws_auth_backend_client" "client" {
  backend                    = vault_auth_backend.aws.path
  access_key                 = "AKIAEXAMPLE"
  secret_key                 = "secret"
  ec2_endpoint               = "https://ec2.eu-west-1.amazonaws.com"
  iam_endpoint               = "https://iam.amazonaws.com"
  sts_endpoint               = "https://sts.eu-west-1.amazonaws.com"
  sts_region                 = "eu-west-1"
  iam_server_id_header_value = "vault.example.com"
  max_retries                = 3
  allowed_sts_header_values  = ["X-Custom"]
  use_sts_region_from_client = false
}

resource "vault_aws_auth_backend_config_identity" "identity" {
  backend      = vault_auth_backend.aws.path
  iam_alias    = "unique_id"
  iam_metadata = ["inferred_aws_region", "account_id"]
  ec2_alias    = "role_id"
  ec2_metadata = ["instance_id", "account_id"]
}

resource "vault_auth_backend" "aws2" {
  type = "aws"
  path = "aws2"
}

resource "vault_aws_auth_backend_config_identity" "without_ec2" {
  backend      = vault_auth_backend.aws2.path
  iam_metadata = ["client_arn"]
}

resource "vault_aws_auth_backend_sts_role" "other" {
  backend     = vault_auth_backend.aws.path
  account_id  = "123456789012"
  sts_role    = "arn:aws:iam::123456789012:role/vault"
  external_id = "outside"
}

resource "vault_aws_auth_backend_role" "iam" {
  backend                  = vault_auth_backend.aws.path
  role                     = "iam"
  auth_type                = "iam"
  bound_iam_principal_arns = ["arn:aws:iam::123456789012:role/app"]
  resolve_aws_unique_ids   = false
  token_ttl                = 60
  token_max_ttl            = 120
  token_policies           = ["default", "app"]
}

# Not imported: vault_aws_auth_backend_client
