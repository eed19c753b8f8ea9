{{- $name := .Release.Name }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}-config
  labels:
    {{- include "labels" . | nindent 4 }}
data:
  # The pod's name and addresses come from the environment (statefulset.yaml).
  vault.hcl: |
    storage "raft" {
      path = "/vault/data"
      # The headless service has the address of each pod, ready or not. All pods have the same certificate, and its wildcard
      # has too few labels to be verified.
      retry_join {
        auto_join             = "provider=dns name={{ $name }}-internal"
        leader_ca_cert_file   = "/vault/tls/ca.crt"
        leader_tls_servername = "{{ $name }}"
      }
      # An image without auto_join needs the written addresses, also when its container restarts during an upgrade.
      {{- range until (int .Values.replicas) }}
      retry_join {
        leader_api_addr       = "https://{{ $name }}-{{ . }}.{{ $name }}-internal:8200"
        leader_ca_cert_file   = "/vault/tls/ca.crt"
        leader_tls_servername = "{{ $name }}"
      }
      {{- end }}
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

    ui = {{ .Values.ui }}

    # A container may seldom lock its memory. It does not swap while its memory request equals its limit.
    disable_mlock = true

    bootstrap_expect = {{ int .Values.replicas }}
    {{- if include "initializes" . }}

    initialize "chart" {
      request "audit" {
        operation = "update"
        path      = "sys/audit/chart"
        data = {
          type = "file"
          # Eleven files fill about two thirds of the volume.
          options = {
            file_path        = "/vault/logs/audit.log"
            rotate_bytes     = "{{ div (include "bytes" .Values.logs.size) 16 }}"
            rotate_max_files = "10"
          }
        }
      }
      request "auth" {
        operation = "update"
        path      = "sys/auth/kubernetes"
        data      = { type = "kubernetes" }
      }
      request "auth-config" {
        operation = "update"
        path      = "auth/kubernetes/config"
        data      = { kubernetes_host = "https://kubernetes.default.svc" }
      }
      request "admin-policy" {
        operation = "update"
        path      = "sys/policies/acl/admin"
        data      = { policy = "path \"*\" { capabilities = [\"create\", \"read\", \"update\", \"patch\", \"delete\", \"list\", \"scan\", \"recover\", \"sudo\"] }" }
      }
      request "admin-role" {
        operation = "update"
        path      = "auth/kubernetes/role/admin"
        data = {
          bound_service_account_names      = ["{{ $name }}-admin"]
          bound_service_account_namespaces = ["{{ .Release.Namespace }}"]
          audience                         = "{{ $name }}"
          token_policies                   = ["admin"]
          token_ttl                        = "1h"
          token_max_ttl                    = "8h"
        }
      }
      {{- if dig "backup" "enabled" false .Values.AsMap }}
      request "backup-policy" {
        operation = "update"
        path      = "sys/policies/acl/chart-backup"
        data      = { policy = "path \"sys/storage/raft/snapshot\" { capabilities = [\"read\"] }" }
      }
      request "backup-role" {
        operation = "update"
        path      = "auth/kubernetes/role/chart-backup"
        data = {
          bound_service_account_names      = ["{{ $name }}-backup"]
          bound_service_account_namespaces = ["{{ .Release.Namespace }}"]
          audience                         = "{{ $name }}"
          token_policies                   = ["chart-backup"]
          token_ttl                        = "1h"
          token_max_ttl                    = "1h"
        }
      }
      {{- end }}
    }
    {{- end }}
    {{- with .Values.config }}

    {{- . | nindent 4 }}
    {{- end }}
