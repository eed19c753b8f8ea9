apiVersion: v1
kind: ConfigMap
metadata:
  name: vault-config
data:
  # The pod's name and addresses come from the environment (statefulset.yaml).
  vault.hcl: |
    storage "raft" {
      path = "/vault/data"
      retry_join {
        leader_api_addr     = "https://vault-0.vault-internal:8200"
        leader_ca_cert_file = "/vault/tls/ca.crt"
      }
      retry_join {
        leader_api_addr     = "https://vault-1.vault-internal:8200"
        leader_ca_cert_file = "/vault/tls/ca.crt"
      }
      retry_join {
        leader_api_addr     = "https://vault-2.vault-internal:8200"
        leader_ca_cert_file = "/vault/tls/ca.crt"
      }
    }

    listener "tcp" {
      address         = "[::]:8200"
      cluster_address = "[::]:8201"
      tls_cert_file   = "/vault/tls/tls.crt"
      tls_key_file    = "/vault/tls/tls.key"
      tls_min_version = "tls13"
      telemetry {
        unauthenticated_metrics_access = true
      }
    }

    telemetry {
      prometheus_retention_time = "30s"
      disable_hostname          = true
    }

    # Labels of each pod tell its role.
    service_registration "kubernetes" {}

    # A container may seldom lock its memory. It does not swap while its memory request equals its limit.
    disable_mlock = true
