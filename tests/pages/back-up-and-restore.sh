install_package
start_cluster

# The service may write only where its unit allows it.
confine() {
    for folder in $(sed -n 's/^ReadWritePaths=//p' /deploy/systemd/holdfast.service); do
        [ ! -e "${folder#-}" ] || mount --rbind "${folder#-}" "${folder#-}"
    done
    mount --rbind /opt /opt
    mount -o remount,bind,ro /opt
}

vault() {
    case "$*" in
    "operator unseal")
        command vault operator unseal "$SHARE"
        until_ok command vault token lookup
        ;;
    "write "*archive_interval=*) command vault "$@" ;;
    "write "*path_prefix=/opt/vault/snapshots*)
        command vault "${@/path_prefix=*/path_prefix=/opt/elsewhere}" 2>/refusal && return 1
        grep ReadWritePaths= /refusal
        command vault "$@"
        until_ok eval 'command vault read sys/storage/raft/snapshot-auto/status/hourly | grep file:///opt/vault/snapshots/'
        ;;
    *) command vault "$@" ;;
    esac
}

sudo() {
    case "$*" in
    "systemctl start holdfast")
        confine
        "$@"
        ;;
    *-restore=*)
        # The reader forgets `-u vault` at first.
        timeout 20 "${@:3}" 2>/refusal && return 1
        grep "sudo -u vault" /refusal
        setpriv --reuid=vault --regid=vault --clear-groups "${@:3}" >/restore.log 2>&1 &
        until_ok grep "the new cluster starts from the snapshot" /restore.log
        kill $!
        wait $! || true
        ;;
    *) "$@" ;;
    esac
}
