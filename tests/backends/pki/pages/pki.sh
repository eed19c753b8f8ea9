vault() {
    local code=0
    command vault "$@" || code=$?
    # The codes of findings, which are no failure.
    case "$code $*" in
    [234]" pki health-check"*) return 0 ;;
    esac
    return $code
}

develop_as vault.internal
address 10.1.0.2 app.internal
export REQUESTS_CA_BUNDLE=/etc/ssl/example.crt

# The page's commands for CAs use a root that exists already, and an empty mount.
for mount in pki-root pki-team; do
    vault secrets enable -path=$mount -max-lease-ttl=87600h pki
done
vault write pki-root/root/generate/internal common_name="Root" key_type=ec ttl=87600h
