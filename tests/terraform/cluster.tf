# Resources of the whole cluster. Only the root namespace has them.
resource "vault_raft_autopilot" "members" {
  cleanup_dead_servers               = true
  dead_server_last_contact_threshold = "24h0m0s"
  last_contact_threshold             = "10s"
  max_trailing_logs                  = 1000
  min_quorum                         = 3
  server_stabilization_time          = "10s"
}

resource "vault_quota_lease_count" "all" {
  name       = "all"
  path       = ""
  max_leases = 100000
}

resource "vault_raft_snapshot_agent_config" "local" {
  name             = "local"
  interval_seconds = 86400
  retain           = 7
  path_prefix      = var.folder
  storage_type     = "local"
  local_max_space  = 10000000
}

resource "vault_raft_snapshot_agent_config" "bucket" {
  name                  = "bucket"
  interval_seconds      = 86400
  retain                = 7
  path_prefix           = "snapshots/"
  storage_type          = "aws-s3"
  aws_s3_bucket         = "backups"
  aws_s3_region         = "eu-west-1"
  aws_access_key_id     = "AKIAEXAMPLE"
  aws_secret_access_key = "secret"
  aws_s3_enable_kms     = true
  aws_s3_endpoint       = "127.0.0.1:1"
  aws_s3_disable_tls    = true
}

resource "vault_audit" "file" {
  type        = "file"
  path        = "requests"
  description = "All requests"
  options = {
    file_path = "${var.folder}/audit.log"
    format    = "json"
  }
}

resource "vault_audit_request_header" "agent" {
  name = "X-Client"
  hmac = true
}

resource "vault_sys_config_cors" "ui" {
  allowed_origins = ["https://one.example", "https://two.example"]
  allowed_headers = ["X-Custom"]
}

resource "vault_quota_rate_limit" "all" {
  name           = "all"
  path           = ""
  inheritable    = true
  rate           = 10000.5
  interval       = 2
  block_interval = 3
}

resource "vault_quota_rate_limit" "kv" {
  name = "kv"
  path = "${vault_mount.kv1.path}/"
  rate = 5000
}

resource "vault_quota_rate_limit" "role" {
  name = "role"
  path = "auth/${vault_auth_backend.approle.path}/"
  role = vault_approle_auth_backend_role.web.role_name
  rate = 5000
}

resource "vault_quota_config" "quotas" {
  enable_rate_limit_audit_logging    = true
  enable_rate_limit_response_headers = true
  rate_limit_exempt_paths            = ["sys/health", "sys/seal-status"]
  absolute_rate_limit_exempt_paths   = ["sys/health"]
}

# Not imported: vault_audit_request_header
# Not imported: vault_quota_config
# Not imported: vault_quota_rate_limit.all
# Not imported: vault_raft_snapshot_agent_config.bucket
