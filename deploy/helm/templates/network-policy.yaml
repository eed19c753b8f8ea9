{{- if .Values.networkPolicy.enabled }}
{{- if and (has .Values.service.type (list "LoadBalancer" "NodePort")) (not .Values.networkPolicy.clientRanges) }}
{{- fail "the network policy would refuse all clients of this service.type: list their addresses in networkPolicy.clientRanges" }}
{{- end }}
# Who may talk to the servers, and whom they may talk to.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ .Release.Name }}-server
  labels:
    {{- include "labels" . | nindent 4 }}
spec:
  podSelector:
    matchLabels:
      {{- include "labels" . | nindent 6 }}
  policyTypes: [Ingress, Egress]
  ingress:
    # Applications
    - from:
        - namespaceSelector:
            matchLabels:
              {{- toYaml (.Values.networkPolicy.clients | default (dict "vault-access" "true")) | nindent 14 }}
        # Backups
        - podSelector:
            matchLabels:
              app.kubernetes.io/name: vault-backup
        {{- range .Values.networkPolicy.clientRanges }}
        - ipBlock: { cidr: {{ . | quote }} }
        {{- end }}
      ports:
        - { port: 8200, protocol: TCP }
    # The other nodes: replication, and the API for joining and redirects
    - from:
        - podSelector:
            matchLabels:
              {{- include "labels" . | nindent 14 }}
      ports:
        - { port: 8200, protocol: TCP }
        - { port: 8201, protocol: TCP }
    # Prometheus
    - from:
        - namespaceSelector:
            matchLabels:
              kubernetes.io/metadata.name: {{ .Values.networkPolicy.monitoring }}
      ports:
        - { port: 8200, protocol: TCP }
  egress:
    - to:
        - podSelector:
            matchLabels:
              {{- include "labels" . | nindent 14 }}
      ports:
        - { port: 8200, protocol: TCP }
        - { port: 8201, protocol: TCP }
    # Names
    - ports:
        - { port: 53, protocol: UDP }
        - { port: 53, protocol: TCP }
    {{- $ports := .Values.networkPolicy.egressPorts }}
    {{- /* `--set networkPolicy.egressPorts=[]` gives a text. */}}
    {{- if and $ports (ne (toString $ports) "[]") }}
    {{- if .Values.networkPolicy.cloudIdentity }}
    # The identity in a cloud: metadata services, EKS Pod Identity, and GKE's Workload Identity
    - to:
        - ipBlock: { cidr: 169.254.169.254/32 }
        - ipBlock: { cidr: 169.254.170.23/32 }
        - ipBlock: { cidr: "fd00:ec2::254/128" }
        - ipBlock: { cidr: "fd00:ec2::23/128" }
      ports:
        - { port: 80, protocol: TCP }
    - to:
        - ipBlock: { cidr: 169.254.169.252/32 }
      ports:
        - { port: 988, protocol: TCP }
    {{- end }}
    # Other services
    - ports:
        {{- range $ports }}
        - { port: {{ . }}, protocol: TCP }
        {{- end }}
    {{- end }}
{{- end }}
