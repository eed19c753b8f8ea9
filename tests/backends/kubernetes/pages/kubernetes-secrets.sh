# A stand-in for the API server, without TLS. `ci/accounts kubernetes` uses the real one.
python3 /pages/kubernetes_api.py &
export API_SERVER=http://127.0.0.1:6443
certificate "$HOME/ca" kubernetes
printf unchecked >engine.jwt
until_ok curl -s "$API_SERVER"
develop
