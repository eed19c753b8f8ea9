# A stand-in for Nomad. `ci/accounts nomad` uses the real one.
python3 /pages/nomad_api.py &
export NOMAD_TOKEN=unchecked NOMAD_ADDR=http://127.0.0.1:4646
until_ok curl -s "$NOMAD_ADDR"
develop
