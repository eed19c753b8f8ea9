# A stand-in for Consul. `ci/accounts consul` uses the real one.
python3 /pages/consul_api.py &
export CONSUL_HTTP_TOKEN=unchecked CONSUL_HTTP_ADDR=http://127.0.0.1:8500
until_ok curl -s "$CONSUL_HTTP_ADDR"
develop
