# Two development servers. The old one has a secret with two versions, and a role.
address 10.1.0.2 old.example.com
certificate /opt/old/vault old.example.com
cat >/etc/old.hcl <<END
listener "tcp" {
  address       = "10.1.0.2:8200"
  tls_cert_file = "/opt/old/vault.crt"
  tls_key_file  = "/opt/old/vault.key"
}
END
OLD_TOKEN=old-root
vault server -dev -dev-no-store-token -dev-root-token-id=$OLD_TOKEN -dev-listen-address=127.0.0.1:8300 \
    -config=/etc/old.hcl >/var/log/old.log 2>&1 &
old() { VAULT_ADDR=https://old.example.com:8200 VAULT_TOKEN=$OLD_TOKEN vault "$@"; }
until_ok old kv put secret/app password=first
old kv put secret/app password=second
old auth enable approle
old write auth/approle/role/app token_ttl=1h
develop_as new.example.com
