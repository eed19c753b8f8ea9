# A snapshot every six hours, checked, and kept for 30 days. The Secret vault-backup holds a token whose policy is
#   path "sys/storage/raft/snapshot" { capabilities = ["read"] }
# Copy the files to another place as well: this volume is in the cluster that they are to save.
apiVersion: batch/v1
kind: CronJob
metadata:
  name: vault-backup
  labels:
    app.kubernetes.io/name: vault-backup
spec:
  schedule: "0 */6 * * *"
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
          automountServiceAccountToken: false
          securityContext:
            runAsNonRoot: true
            runAsUser: 100
            runAsGroup: 1000
            fsGroup: 1000
            seccompProfile: { type: RuntimeDefault }
          containers:
            - name: backup
              image: holdfast
              args:
                - sh
                - -euc
                - |
                  file=/backup/vault-$(date -u +%Y%m%d-%H%M%S).snap
                  vault operator raft snapshot save "$file.part"
                  vault operator raft snapshot inspect "$file.part"
                  mv "$file.part" "$file"
                  # Only this job's snapshots of this cluster are deleted: after a loss of all data, the others are the good ones.
                  cluster_of() { gzip -dc "$1" 2>/dev/null | head -c 65536 | grep -ao '"ClusterId":"[^"]*"'; }
                  own=$(cluster_of "$file")
                  find /backup -maxdepth 1 -name 'vault-????????-??????.snap' -mtime +30 | while read -r old; do
                    if [ "$(cluster_of "$old")" = "$own" ]; then rm "$old"; else echo "keeping $old: it is not from this cluster"; fi
                  done
                  find /backup -maxdepth 1 -name 'vault-*.snap.part*' -mtime +30 -delete
              env:
                - { name: VAULT_ADDR, value: "https://vault:8200" }
                - { name: VAULT_CACERT, value: /vault/tls/ca.crt }
                - name: VAULT_TOKEN
                  valueFrom: { secretKeyRef: { name: vault-backup, key: token } }
              securityContext:
                allowPrivilegeEscalation: false
                readOnlyRootFilesystem: true
                capabilities: { drop: [ALL] }
              resources:
                requests: { cpu: 100m, memory: 512Mi }
                limits: { memory: 512Mi }
              volumeMounts:
                - { name: backup, mountPath: /backup }
                - { name: tls, mountPath: /vault/tls, readOnly: true }
                - { name: tmp, mountPath: /tmp }
          volumes:
            - { name: backup, persistentVolumeClaim: { claimName: vault-backup } }
            - name: tls
              secret:
                secretName: vault-tls
                items: [{ key: ca.crt, path: ca.crt }]
            - { name: tmp, emptyDir: {} }
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: vault-backup
spec:
  accessModes: [ReadWriteOnce]
  resources: { requests: { storage: 50Gi } }
