# The first login creates the entity.
develop
vault auth enable userpass
vault write auth/userpass/users/ann password="$TYPED"
vault write auth/userpass/login/ann password="$TYPED"
