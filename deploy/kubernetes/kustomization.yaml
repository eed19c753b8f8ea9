# A cluster of three nodes: kubectl apply -k deploy/kubernetes. README.md here says what it needs first.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: vault
resources:
  - namespace.yaml
  - account.yaml
  - config.yaml
  - services.yaml
  - statefulset.yaml
  - disruption-budget.yaml
  - network-policy.yaml
  - backup.yaml
images:
  - name: holdfast
    newName: registry.example/holdfast
    newTag: 0.6.0
