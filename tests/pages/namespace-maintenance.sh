# Two namespaces, and the mounts that move between them.
develop
vault namespace create shop
vault namespace create billing
vault secrets enable -namespace=shop kv
vault auth enable -namespace=shop ldap
