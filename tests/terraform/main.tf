# All resources of Terraform's Vault provider whose engine or auth method exists in Holdfast, with as many settings as
# possible. `tests/it/compat/terraform.rs` applies them, expects that a second plan is empty, imports them, and destroys them.
# The files `resources.tf` in tests/backends/ belong to this module too.
terraform {
  required_providers {
    vault = {
      source = "hashicorp/vault"
    }
  }
}

# The server's address and token are in the environment.
provider "vault" {}

# URL of a PostgreSQL server, with its user and password.
variable "database" {
  type = object({ url = string, username = string, password = string })
}

# Certificates and keys that the test made.
variable "authority" {
  type = object({ certificate = string, key = string })
}

variable "public_key" {
  type = string
}

variable "ssh_key_file" {
  type = string
}

# Folder for audit devices and snapshots.
variable "folder" {
  type = string
}

# Host and port of the server.
variable "address" {
  type = string
}

# URL of an OpenLDAP server.
variable "directory_url" {
  type = string
}
