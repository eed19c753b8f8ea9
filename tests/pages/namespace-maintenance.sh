# Two namespaces, and the mounts that move between them.
develop
vault namespace create shop
vault namespace create billing
vault secrets enable -namespace=shop kv
vault auth enable -namespace=shop ldap
# A deleted namespace, and a snapshot that has it.
vault namespace create payments
vault secrets enable -namespace=payments kv
vault operator raft snapshot save backup.snap
vault namespace delete payments
