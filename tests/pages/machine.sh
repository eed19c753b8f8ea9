# Functions for the machine on which the commands of a page run. The files `NAME.sh` use them.

set -eE -o pipefail
# shellcheck disable=SC2154 # the trap sets `code` itself
trap 'code=$?; echo "${BASH_SOURCE[0]/\/page.sh/$PAGE}:$LINENO: failed with $code: $BASH_COMMAND" >&2' ERR

# What the reader types when a command asks for something.
TYPED="a long password"

# Called before the first command of the page.
begin() {
    # A terminal. Each line that this program gets is typed there.
    mkfifo /terminal
    exec {keyboard}> >(exec python3 -c '
import os, pty, sys
master, slave = pty.openpty()
open("/terminal", "w").write(os.ttyname(slave))
for line in sys.stdin:
    os.write(master, line.encode())')
    terminal=$(cat /terminal)
    trap type_for_command DEBUG
}

# Gives the next command its standard input. Questions for secrets need a terminal.
type_for_command() {
    case $BASH_COMMAND in
    *" login "* | *"operator unseal"* | *"operator rotate-keys"*)
        echo "$TYPED" >&"$keyboard"
        exec <"$terminal"
        ;;
    *) exec < <(echo "$TYPED") ;;
    esac
}

# until_ok COMMAND...: repeats the command until it succeeds, for at most a minute.
until_ok() {
    local end=$((SECONDS + 60))
    until "$@" >/dev/null 2>&1; do
        [ $SECONDS -lt $end ] || { echo "never succeeded: $*" >&2; exit 1; }
        sleep 0.05
    done
}

# address IP NAME...: gives this machine a further address with these names.
address() {
    ip addr replace "$1/24" dev lan
    echo "$*" >>/etc/hosts
}

# certificate FILE NAME: writes FILE.crt and FILE.key, signed by a CA that this machine trusts.
certificate() {
    local ca=/etc/ssl/example curve="-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes"
    if [ ! -e $ca.key ]; then
        openssl req -x509 $curve -days 9 -subj "/CN=Example CA" -keyout $ca.key -out $ca.crt 2>/dev/null
        cat $ca.crt >>/etc/ssl/certs/ca-certificates.crt
    fi
    mkdir -p "${1%/*}"
    openssl req $curve -subj "/CN=$2" -addext "subjectAltName=DNS:$2" -keyout "$1.key" -out "$1.csr" 2>/dev/null
    openssl x509 -req -in "$1.csr" -CA $ca.crt -CAkey $ca.key -CAcreateserial -days 9 -copy_extensions copy \
        -out "$1.crt" 2>/dev/null
}

# sudo [-u USER] COMMAND...: the reader is root already.
sudo() {
    if [ "$1" = -u ]; then runuser -u "$2" -- "${@:3}"; else "$@"; fi
}

# install_package: does what the Debian package does, without its program.
install_package() {
    install -d -m 755 /etc/vault.d /opt/vault
    install -m 640 /deploy/debian/vault.hcl /etc/vault.d/vault.hcl
    install -D -t /usr/lib/holdfast /deploy/systemd/prepare-machine
    sh /deploy/debian/holdfast/postinst configure
    install -d -o vault -g vault -m 750 /var/log/vault
}

# systemctl ...: does with each `/etc/vault.d/*.hcl` what the package's unit does with one.
systemctl() {
    local config configs=(/etc/vault.d/*.hcl)
    case "$*" in
    "enable --now holdfast" | "start holdfast")
        for config in "${configs[@]}"; do
            runuser -u vault -- env VAULT_DISABLE_MLOCK=true holdfast server -config="$config" >>/var/log/server.log 2>&1 &
        done
        # Waits until all listen on port 8200, as systemd does.
        until_ok eval '[ "$(grep -c ":2008 00000000:0000 0A" /proc/net/tcp)" = ${#configs[@]} ]'
        ;;
    "reload holdfast") pkill -HUP -u vault ;;
    "stop holdfast")
        pkill -u vault
        until_ok eval '! pgrep -u vault'
        ;;
    "restart holdfast")
        systemctl stop holdfast
        systemctl start holdfast
        ;;
    *)
        echo "systemctl $*: unknown here" >&2
        return 1
        ;;
    esac
}

# start_cluster: starts the package's server as a cluster of one node with one share, $SHARE.
start_cluster() {
    systemctl start holdfast
    export VAULT_ADDR=https://127.0.0.1:8200 VAULT_CACERT=/opt/vault/tls/vault.crt
    command vault operator init -key-shares=1 -key-threshold=1 >/init
    SHARE=$(sed -n 's/^Unseal Key 1: //p' /init)
    command vault operator unseal "$SHARE"
    until_ok command vault login "$(sed -n 's/^Initial Root Token: //p' /init)"
}

# develop ARGUMENT...: starts a development server, which stores its root token for the client.
develop() {
    vault server -dev "$@" >/var/log/server.log 2>&1 &
    export VAULT_ADDR=http://127.0.0.1:8200
    until_ok vault token lookup
}

# develop_as NAME ARGUMENT...: the same, and others reach the server as https://NAME:8200.
develop_as() {
    address 10.1.0.1 "$1"
    certificate /opt/vault/tls/vault "$1"
    cat >/etc/listener.hcl <<END
listener "tcp" {
  address       = "10.1.0.1:8200"
  tls_cert_file = "/opt/vault/tls/vault.crt"
  tls_key_file  = "/opt/vault/tls/vault.key"
}
END
    develop -config=/etc/listener.hcl "${@:2}"
    export VAULT_ADDR="https://$1:8200"
}

# file_of_page LANGUAGE NUMBER: prints the text between the page's fences for this language, by its number.
file_of_page() {
    awk -v fence="\`\`\`$1" -v wanted="$2" '
        inside && /^ *```$/ { inside = 0 }
        inside && count == wanted
        $0 == fence { inside = 1; count++ }' /page.md
}

ip link set lo up
ip link add lan type bridge
ip link set lan up
echo "127.0.0.1 localhost" >/etc/hosts
