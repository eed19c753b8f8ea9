# The key file of the server's service account. No command of the page uses the key.
develop
echo '{"client_email": "vault@shop.iam.gserviceaccount.com", "private_key_id": "1", "private_key": "unused"}' >vault-key.json
