# The secret engine for AWS. `moto` stands for AWS, and has the IAM user `static`. The provider cannot write a role of the
# type `session_token`, because it requires a policy.
variable "aws_endpoint" {
  type = string
}

resource "vault_aws_secret_backend" "aws" {
  path                      = "aws"
  description               = "keys for AWS"
  default_lease_ttl_seconds = 1800
  max_lease_ttl_seconds     = 7200
  access_key                = "AKIAEXAMPLE"
  secret_key                = "secret"
  region                    = "us-east-1"
  iam_endpoint              = var.aws_endpoint
  sts_endpoint              = var.aws_endpoint
  sts_region                = "us-east-1"
  sts_fallback_endpoints    = [var.aws_endpoint]
  sts_fallback_regions      = ["us-east-2"]
  max_retries               = 2
  username_template         = "vault-{{random 20}}"
}

# With the server's own identity.
resource "vault_aws_secret_backend" "plain" {
  path = "aws-plain"
}

resource "vault_aws_secret_backend_role" "user" {
  backend                  = vault_aws_secret_backend.aws.path
  name                     = "user"
  credential_type          = "iam_user"
  policy_arns              = ["arn:aws:iam::aws:policy/AmazonS3ReadOnlyAccess"]
  iam_groups               = ["staff"]
  iam_tags                 = { team = "a" }
  user_path                = "/apps/"
  permissions_boundary_arn = "arn:aws:iam::123456789012:policy/boundary"
  policy_document          = <<-END
    {
      "Version": "2012-10-17",
      "Statement": [{ "Effect": "Allow", "Action": "s3:GetObject", "Resource": "*" }]
    }
  END
}

resource "vault_aws_secret_backend_role" "assumed" {
  backend         = vault_aws_secret_backend.aws.path
  name            = "assumed"
  credential_type = "assumed_role"
  role_arns       = ["arn:aws:iam::123456789012:role/deploy"]
  session_tags    = { team = "a" }
  external_id     = "partner"
  default_sts_ttl = 1200
  max_sts_ttl     = 3600
}

resource "vault_aws_secret_backend_role" "federated" {
  backend         = vault_aws_secret_backend.aws.path
  name            = "federated"
  credential_type = "federation_token"
  policy_arns     = ["arn:aws:iam::aws:policy/AmazonS3ReadOnlyAccess"]
}

resource "vault_aws_secret_backend_static_role" "app" {
  backend         = vault_aws_secret_backend.aws.path
  name            = "app"
  username        = "static"
  rotation_period = 86400
}
