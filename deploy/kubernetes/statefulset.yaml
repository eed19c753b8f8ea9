apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: vault
  labels:
    app.kubernetes.io/name: vault
spec:
  serviceName: vault-internal
  replicas: 3
  # A new node is not ready before it is unsealed; the others must not wait for it. An update does wait: it goes on with the
  # next pod when the last one has been unsealed.
  podManagementPolicy: Parallel
  # A rolling update would restart the last pod even while another one is down. Delete the pods yourself: README.md, "Upgrade".
  updateStrategy:
    type: OnDelete
  selector:
    matchLabels:
      app.kubernetes.io/name: vault
      component: server
  template:
    metadata:
      annotations:
        # Otherwise the autoscaler would never remove the machine.
        cluster-autoscaler.kubernetes.io/safe-to-evict-local-volumes: tmp,vault-home
      labels:
        app.kubernetes.io/name: vault
        component: server
    spec:
      serviceAccountName: vault
      # A stopping node hands leadership over and lets requests end.
      terminationGracePeriodSeconds: 50
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels:
                  app.kubernetes.io/name: vault
                  component: server
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: topology.kubernetes.io/zone
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: vault
              component: server
      securityContext:
        runAsNonRoot: true
        runAsUser: 100
        runAsGroup: 1000
        fsGroup: 1000
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: { type: RuntimeDefault }
      containers:
        - name: vault
          image: holdfast
          args: [server, -config=/vault/config/vault.hcl]
          workingDir: /home/vault
          env:
            - name: VAULT_RAFT_NODE_ID
              valueFrom: { fieldRef: { fieldPath: metadata.name } }
            - name: VAULT_K8S_POD_NAME
              valueFrom: { fieldRef: { fieldPath: metadata.name } }
            - name: VAULT_K8S_NAMESPACE
              valueFrom: { fieldRef: { fieldPath: metadata.namespace } }
            - name: VAULT_API_ADDR
              value: https://$(VAULT_RAFT_NODE_ID).vault-internal:8200
            - name: VAULT_CLUSTER_ADDR
              value: https://$(VAULT_RAFT_NODE_ID).vault-internal:8201
            # Clients are sent elsewhere before the node stops.
            - { name: HOLDFAST_SHUTDOWN_DELAY, value: "10s" }
            # After a passing error of its disk, the node needs a restart.
            - { name: HOLDFAST_EXIT_AFTER_DISK_ERROR, value: "true" }
            # For commands within the pod: kubectl exec -it vault-0 -- vault status
            - { name: HOME, value: /home/vault }
            - { name: VAULT_ADDR, value: "https://127.0.0.1:8200" }
            - { name: VAULT_CACERT, value: /vault/tls/ca.crt }
          ports:
            - { name: https, containerPort: 8200 }
            - { name: cluster, containerPort: 8201 }
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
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
            failureThreshold: 150
          resources:
            requests: { cpu: 500m, memory: 2Gi }
            limits: { memory: 2Gi }
          volumeMounts:
            - { name: data, mountPath: /vault/data }
            - { name: logs, mountPath: /vault/logs }
            - { name: config, mountPath: /vault/config, readOnly: true }
            - { name: tls, mountPath: /vault/tls, readOnly: true }
            - { name: tmp, mountPath: /tmp }
            - { name: logs, mountPath: /vault/audit }
            - { name: vault-home, mountPath: /home/vault }
      volumes:
        - { name: config, configMap: { name: vault-config } }
        - { name: tls, secret: { secretName: vault-tls, defaultMode: 0440 } }
        - { name: tmp, emptyDir: {} }
        - { name: vault-home, emptyDir: {} }
  volumeClaimTemplates:
    - metadata: { name: data }
      spec:
        accessModes: [ReadWriteOnce]
        resources: { requests: { storage: 10Gi } }
    # The audit log.
    - metadata: { name: logs }
      spec:
        accessModes: [ReadWriteOnce]
        resources: { requests: { storage: 10Gi } }
