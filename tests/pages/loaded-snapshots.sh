# A development server with a log archive and a snapshot, after which secrets, a policy and a mount were deleted.
develop
vault kv put secret/app password=old
vault kv put secret/team/shop password=old
vault policy write app - <<<'path "secret/data/app" { capabilities = ["read"] }'
vault secrets enable -path=payments kv
vault kv put payments/bank password=old
vault write sys/storage/raft/snapshot-auto/config/hourly interval=1h archive_interval=1s \
    storage_type=local path_prefix="$PWD/archive" local_max_space=0
vault operator raft snapshot save backup.snap
vault kv metadata delete secret/app
vault kv metadata delete secret/team/shop
vault policy delete app
vault secrets disable payments
