apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ .Release.Name }}
  labels:
    {{- include "labels" . | nindent 4 }}
spec:
  serviceName: {{ .Release.Name }}-internal
  replicas: {{ .Values.replicas }}
  # A new node is not ready before it is unsealed; the others must not wait for it. An update does wait: it goes on with the
  # next pod when the last one has been unsealed.
  podManagementPolicy: Parallel
  updateStrategy:
    type: {{ include "updateStrategy" . }}
  # A restarted node needs a moment to catch up, and a bad value may end it soon after its start.
  minReadySeconds: 10
  selector:
    matchLabels:
      {{- include "server" . | nindent 6 }}
  template:
    metadata:
      labels:
        {{- include "server" . | nindent 8 }}
        {{- range $key, $value := .Values.podLabels }}
        {{ $key }}: {{ $value | quote }}
        {{- end }}
      annotations:
        # Otherwise the autoscaler would never remove the machine.
        cluster-autoscaler.kubernetes.io/safe-to-evict-local-volumes: tmp,vault-home
        # A changed configuration restarts the pods, one after the other.
        config: {{ include (print $.Template.BasePath "/config.yaml") . | sha256sum }}
    spec:
      serviceAccountName: {{ .Release.Name }}
      {{- with .Values.imagePullSecrets }}
      imagePullSecrets:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      # A stopping node hands leadership over and lets requests end.
      terminationGracePeriodSeconds: {{ add .Values.shutdownDelaySeconds 40 }}
      {{- with .Values.nodeSelector }}
      nodeSelector:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.tolerations }}
      tolerations:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      affinity:
        {{- if .Values.affinity }}
        {{- toYaml .Values.affinity | nindent 8 }}
        {{- else if eq .Values.separateMachines "preferred" }}
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels:
                    {{- include "server" . | nindent 20 }}
        {{- else }}
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels:
                  {{- include "server" . | nindent 18 }}
        {{- end }}
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: topology.kubernetes.io/zone
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              {{- include "server" . | nindent 14 }}
      securityContext:
        {{- include "pod" . | nindent 8 }}
      containers:
        - name: vault
          image: {{ include "image" . }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          args: [server, -config=/vault/config/vault.hcl{{ with .Values.restore }}, {{ printf "-restore=%s" . | quote }}{{ end }}]
          workingDir: /home/vault
          env:
            - name: VAULT_RAFT_NODE_ID
              valueFrom: { fieldRef: { fieldPath: metadata.name } }
            - name: VAULT_K8S_POD_NAME
              valueFrom: { fieldRef: { fieldPath: metadata.name } }
            - name: VAULT_K8S_NAMESPACE
              valueFrom: { fieldRef: { fieldPath: metadata.namespace } }
            - name: VAULT_API_ADDR
              value: https://$(VAULT_RAFT_NODE_ID).{{ .Release.Name }}-internal:8200
            - name: VAULT_CLUSTER_ADDR
              value: https://$(VAULT_RAFT_NODE_ID).{{ .Release.Name }}-internal:8201
            # Clients are sent elsewhere before the node stops.
            - { name: HOLDFAST_SHUTDOWN_DELAY, value: "{{ .Values.shutdownDelaySeconds }}s" }
            # After a passing error of its disk, the node needs a restart.
            - { name: HOLDFAST_EXIT_AFTER_DISK_ERROR, value: "true" }
            # For commands within the pod: kubectl exec -it vault-0 -- vault status
            - { name: HOME, value: /home/vault }
            - { name: VAULT_ADDR, value: "https://127.0.0.1:8200" }
            - { name: VAULT_CACERT, value: /vault/tls/ca.crt }
          {{- with .Values.environmentSecret }}
          envFrom:
            - secretRef: { name: {{ . }} }
          {{- end }}
          ports:
            - { name: https, containerPort: 8200 }
            - { name: cluster, containerPort: 8201 }
          securityContext:
            {{- include "container" . | nindent 12 }}
          # The active node is ready, and so are standbys that know one. A DR secondary is ready so that it can be updated.
          readinessProbe:
            httpGet: { scheme: HTTPS, port: https, path: "/v1/sys/health?standbyok=true&drsecondarycode=200" }
            periodSeconds: 5
            failureThreshold: 2
          # Any answer is alive: a restart would only seal the node.
          livenessProbe:
            httpGet:
              scheme: HTTPS
              port: https
              path: "/v1/sys/health?standbyok=true&haunhealthycode=204&sealedcode=204&uninitcode=204&removedcode=204&drsecondarycode=204"
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          startupProbe:
            tcpSocket: { port: https }
            periodSeconds: 2
            # The port opens after a restore, however long it takes.
            failureThreshold: {{ if .Values.restore }}2147483647{{ else }}150{{ end }}
          resources:
            {{- toYaml .Values.resources | nindent 12 }}
          volumeMounts:
            - { name: data, mountPath: /vault/data }
            - { name: logs, mountPath: /vault/logs }
            - { name: config, mountPath: /vault/config, readOnly: true }
            - { name: tls, mountPath: /vault/tls, readOnly: true }
            - { name: tmp, mountPath: /tmp }
            {{- /* Vault's chart has these paths. A mount from the values replaces ours. */}}
            {{- $paths := dict "/home/vault" "vault-home" "/vault/audit" "logs" }}
            {{- range .Values.volumeMounts }}
            {{- $paths = omit $paths (clean .mountPath) }}
            {{- end }}
            {{- range $path, $name := $paths }}
            - { name: {{ $name }}, mountPath: {{ $path }} }
            {{- end }}
            {{- with .Values.volumeMounts }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
      volumes:
        - { name: config, configMap: { name: {{ .Release.Name }}-config } }
        - { name: tls, secret: { secretName: {{ .Values.tlsSecret }}, defaultMode: 0440 } }
        - { name: tmp, emptyDir: {} }
        {{- if hasKey $paths "/home/vault" }}
        - { name: vault-home, emptyDir: {} }
        {{- end }}
        {{- with .Values.volumes }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
  volumeClaimTemplates:
    - metadata: { name: data }
      spec:
        {{- include "claim" .Values.data | nindent 8 }}
    # The audit log.
    - metadata: { name: logs }
      spec:
        {{- include "claim" .Values.logs | nindent 8 }}
