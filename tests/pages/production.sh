# The reader's machine with Prometheus, and three nodes. Each node has its own network and its own copy of these folders.
own_folders="/etc/vault.d /opt /var/log /root"
address 10.1.0.9 aws.internal
python3 /pages/aws_stores.py 4566 &
python3 -c '
import os, socket
log = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
log.bind("/dev/log")
os.chmod("/dev/log", 0o666)
while True:
    print(log.recv(1 << 20), flush=True)' >/syslog &
until_ok test -S /dev/log
until_ok curl --fail http://aws.internal:4566/vault-backups

declare -A network
for number in 1 2 3; do
    unshare --net sleep infinity &
    network[vault-$number.internal]=/proc/$!/ns/net
    until_ok test ! /proc/$!/ns/net -ef /proc/self/ns/net
    ip link add "node-$number" up master lan type veth peer name eth0 netns $!
    nsenter --net=/proc/$!/ns/net sh -ec "ip link set lo up; ip link set eth0 up; ip addr add 10.1.0.$number/24 dev eth0"
    echo "10.1.0.$number vault-$number.internal" >>/etc/hosts
    for folder in $own_folders; do mkdir -p "$folder" "/machines/vault-$number.internal$folder"; done
done

scp() { cp "${@:1:$#-1}" "/machines/$(tr -d : <<<"${!#}")/root/"; }

# The variables stand for the role of the machine.
ssh() {
    AWS_ACCESS_KEY_ID=node AWS_SECRET_ACCESS_KEY=node AWS_ENDPOINT_URL_KMS=http://aws.internal:4566 \
        AWS_ENDPOINT_URL_S3=http://aws.internal:4566 nsenter --net="${network[$1]}" unshare --mount bash -ec "
        for folder in $own_folders; do mount --bind /machines/$1\$folder \$folder; done
        $(declare -f sudo apt install_package systemctl until_ok)
        cd && $2"
}

apt() {
    [ -e "${!#}" ]
    install_package
    install -D -m 644 /deploy/prometheus/alerts.yaml /usr/share/holdfast/alerts.yaml
}

systemd-ask-password() { echo "$TYPED"; }

# The reader waits for the cluster, and checks what the page promises.
vault() {
    case "$*" in
    login*) until_ok command vault "$@" ;;
    write*)
        command vault "$@"
        command vault login -method=userpass username=admin password="$TYPED"
        ;;
    *list-peers) until_ok eval 'command vault operator raft list-peers | grep -c true | grep -x 3' ;;
    read*)
        until_ok eval "command vault read -format=json $2 | jq -e '.data | .archive_error == \"\" and (.archive_periods | length > 0)'"
        command vault status -format=json | jq -e '.type == "awskms" and .recovery_seal and .n == 5'
        grep -q snapshot-auto/status /syslog
        grep -q snapshot-auto/status /machines/*/var/log/vault/audit.log
        ;;
    *) command vault "$@" ;;
    esac
}

# The last command of the page.
restart_prometheus() {
    { echo "global: { scrape_interval: 1s }" && file_of_page yaml 1; } >/etc/prometheus/prometheus.yml
    runuser -u prometheus -- prometheus --config.file=/etc/prometheus/prometheus.yml --web.listen-address=127.0.0.1:9090 &>/prometheus.log &
    api=http://127.0.0.1:9090/api/v1
    until_ok eval "curl $api/query?query=vault_core_unsealed==1 | jq -e '.data.result | length == 3'"
    curl --silent $api/rules | jq -e 'any(.data.groups[].rules[]; .name == "VaultArchiveFailing")'
}
sudo() { if [ "$*" = "systemctl restart prometheus" ]; then restart_prometheus; else "$@"; fi; }

touch holdfast_0_amd64.deb
file_of_page hcl 1 >vault.hcl

# Each line that is neither continued nor part of the loop's frame is a command, and each fence is an edit.
commands=$(tail -n +2 /page.sh | grep -cvE '^$|\\$|^for |^done$')
edits=$(grep -c '^```.' /page.md)
[ $((commands + edits)) -le 20 ]
grep -q "^These $((commands + edits)) commands and edits" /page.md
