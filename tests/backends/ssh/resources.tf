resource "vault_mount" "ssh" {
  path = "ssh"
  type = "ssh"
}

resource "vault_ssh_secret_backend_ca" "ca" {
  backend              = vault_mount.ssh.path
  generate_signing_key = true
  key_type             = "ed25519"
}

resource "vault_mount" "ssh_imported" {
  path = "ssh-imported"
  type = "ssh"
}

# The provider replaces the CA unless the server returns the public key with its comment.
resource "vault_ssh_secret_backend_ca" "imported" {
  backend     = vault_mount.ssh_imported.path
  private_key = file(var.ssh_key_file)
  public_key  = file("${var.ssh_key_file}.pub")
}

resource "vault_ssh_secret_backend_role" "people" {
  backend                 = vault_mount.ssh.path
  name                    = "people"
  key_type                = "ca"
  allow_user_certificates = true
  allow_host_certificates = false
  allow_user_key_ids      = true
  allowed_users           = "ubuntu,ec2-user"
  default_user            = "ubuntu"
  default_user_template   = false
  allowed_users_template  = false
  allowed_extensions      = "permit-pty,permit-port-forwarding"
  default_extensions = {
    permit-pty = ""
  }
  default_critical_options = {
    force-command = "/bin/true"
  }
  allowed_critical_options = "force-command"
  allowed_user_key_config {
    type    = "rsa"
    lengths = [2048, 4096]
  }
  allowed_user_key_config {
    type    = "ed25519"
    lengths = [0]
  }
  algorithm_signer    = "default"
  key_id_format       = "{{token_display_name}}-{{public_key_hash}}"
  ttl                 = "3600"
  max_ttl             = "86400"
  not_before_duration = "60"
}

resource "vault_ssh_secret_backend_role" "hosts" {
  backend                  = vault_mount.ssh.path
  name                     = "hosts"
  key_type                 = "ca"
  allow_host_certificates  = true
  allowed_domains          = "example.com,internal"
  allowed_domains_template = true
  allow_subdomains         = true
  allow_bare_domains       = true
  allow_empty_principals   = true
  ttl                      = "3600"
}

resource "vault_ssh_secret_backend_role" "codes" {
  backend           = vault_mount.ssh.path
  name              = "codes"
  key_type          = "otp"
  default_user      = "ubuntu"
  allowed_users     = "ubuntu"
  cidr_list         = "10.0.0.0/8,192.168.1.1/32"
  exclude_cidr_list = ["10.1.0.0/16"]
  port              = 2222
}

resource "vault_ssh_secret_backend_role" "with_spaces" {
  backend                 = vault_mount.ssh.path
  name                    = "with-spaces"
  key_type                = "ca"
  allow_user_certificates = true
  allowed_users           = "ann, bob"
  allowed_extensions      = "permit-pty, permit-user-rc"
}

# Not imported: vault_ssh_secret_backend_ca
