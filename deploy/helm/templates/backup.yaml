{{- with .Values.backup }}
{{- if .enabled }}
# A snapshot by schedule, checked. Copy the files to another place as well: this volume is in the cluster that they are to save.
apiVersion: batch/v1
kind: CronJob
metadata:
  name: {{ $.Release.Name }}-backup
  labels:
    app.kubernetes.io/name: vault-backup
spec:
  schedule: {{ .schedule | quote }}
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 3
      activeDeadlineSeconds: 3600
      template:
        metadata:
          labels:
            app.kubernetes.io/name: vault-backup
        spec:
          restartPolicy: Never
          serviceAccountName: {{ $.Release.Name }}-backup
          automountServiceAccountToken: false
          {{- with $.Values.imagePullSecrets }}
          imagePullSecrets:
            {{- toYaml . | nindent 12 }}
          {{- end }}
          securityContext:
            {{- include "pod" $ | nindent 12 }}
          containers:
            - name: backup
              image: {{ include "image" $ }}
              args:
                - sh
                - -euc
                - |
                  if [ -z "${VAULT_TOKEN:-}" ]; then
                    VAULT_TOKEN=$(vault write -field=token auth/kubernetes/login role=chart-backup jwt=@/vault/login/token)
                    export VAULT_TOKEN
                  fi
                  file=/backup/vault-$(date -u +%Y%m%d-%H%M%S).snap
                  vault operator raft snapshot save "$file.part"
                  vault operator raft snapshot inspect "$file.part"
                  mv "$file.part" "$file"
                  # Only this job's snapshots of this cluster are deleted: after a loss of all data, the others are the good ones.
                  cluster_of() { gzip -dc "$1" 2>/dev/null | head -c 65536 | grep -ao '"ClusterId":"[^"]*"'; }
                  own=$(cluster_of "$file")
                  find /backup -maxdepth 1 -name 'vault-????????-??????.snap' -mtime +{{ .keepDays }} | while read -r old; do
                    if [ "$(cluster_of "$old")" = "$own" ]; then rm "$old"; else echo "keeping $old: it is not from this cluster"; fi
                  done
                  find /backup -maxdepth 1 -name 'vault-*.snap.part*' -mtime +{{ .keepDays }} -delete
              env:
                - { name: VAULT_ADDR, value: "https://{{ $.Release.Name }}:8200" }
                - { name: VAULT_CACERT, value: /vault/tls/ca.crt }
                {{- if .tokenSecret }}
                - name: VAULT_TOKEN
                  valueFrom: { secretKeyRef: { name: {{ .tokenSecret }}, key: token, optional: true } }
                {{- end }}
              securityContext:
                {{- include "container" $ | nindent 16 }}
              resources:
                requests: { cpu: 100m, memory: 512Mi }
                limits: { memory: 512Mi }
              volumeMounts:
                - { name: backup, mountPath: /backup }
                - { name: tls, mountPath: /vault/tls, readOnly: true }
                - { name: login, mountPath: /vault/login, readOnly: true }
                - { name: tmp, mountPath: /tmp }
          volumes:
            - { name: backup, persistentVolumeClaim: { claimName: {{ $.Release.Name }}-backup } }
            - name: tls
              secret:
                secretName: {{ $.Values.tlsSecret }}
                items: [{ key: ca.crt, path: ca.crt }]
            - name: login
              projected:
                sources:
                  - serviceAccountToken: { path: token, audience: {{ $.Release.Name | quote }}, expirationSeconds: 600 }
            - { name: tmp, emptyDir: {} }
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $.Release.Name }}-backup
  labels:
    app.kubernetes.io/name: vault-backup
automountServiceAccountToken: false
---
# A storage class with WaitForFirstConsumer binds a claim only for a pod, and `helm install --wait` waits for the claim.
apiVersion: batch/v1
kind: Job
metadata:
  # A job cannot be changed, so other settings give another job.
  name: {{ $.Release.Name }}-bind-{{ list $.Chart.Version (include "image" $) (include "pod" $) $.Values.imagePullSecrets | toJson | sha256sum | trunc 4 }}
  labels:
    app.kubernetes.io/name: vault-backup
spec:
  template:
    spec:
      restartPolicy: Never
      automountServiceAccountToken: false
      {{- with $.Values.imagePullSecrets }}
      imagePullSecrets:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      securityContext:
        {{- include "pod" $ | nindent 8 }}
      containers:
        - name: bind
          image: {{ include "image" $ }}
          args: [sh, -c, test -w /backup]
          securityContext:
            {{- include "container" $ | nindent 12 }}
          resources:
            requests: { cpu: 10m, memory: 64Mi }
            limits: { memory: 64Mi }
          volumeMounts:
            - { name: backup, mountPath: /backup }
      volumes:
        - { name: backup, persistentVolumeClaim: { claimName: {{ $.Release.Name }}-backup } }
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: {{ $.Release.Name }}-backup
  annotations:
    # The snapshots outlive the release.
    helm.sh/resource-policy: keep
spec:
  {{- include "claim" . | nindent 2 }}
{{- end }}
{{- end }}
