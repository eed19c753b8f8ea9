# A development server with a snapshot, after which secrets, a policy and a mount were deleted.
develop
vault kv put secret/app password=old
vault kv put secret/team/shop password=old
vault policy write app - <<<'path "secret/data/app" { capabilities = ["read"] }'
vault secrets enable -path=payments kv
vault kv put payments/bank password=old
vault operator raft snapshot save backup.snap
vault kv metadata delete secret/app
vault kv metadata delete secret/team/shop
vault policy delete app
vault secrets disable payments
