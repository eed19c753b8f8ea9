# This machine is the server, the client and 10.1.2.3.
develop_as vault.internal
address 10.1.2.3 target
useradd --create-home --shell /bin/sh admin
useradd --create-home --shell /bin/sh ops
mkdir -p ~/.ssh /run/sshd
ssh-keygen -q -t ed25519 -N "" -f ~/.ssh/id_ed25519
ssh-keygen -A >/dev/null
echo "10.1.2.3 $(cat /etc/ssh/ssh_host_ed25519_key.pub)" >~/.ssh/known_hosts
# What each login runs.
TYPED="id -un; exit"

systemctl() {
    [ "$*" = "reload ssh" ]
    [ ! -e /run/sshd.pid ] || kill "$(cat /run/sshd.pid)"
    until_ok /usr/sbin/sshd
}
cat >/usr/local/bin/sshpass <<'END'
#!/bin/sh
# Does what `sshpass -e COMMAND...` does.
shift
export SSH_ASKPASS=/usr/local/bin/password SSH_ASKPASS_REQUIRE=force
exec "$@"
END
printf '#!/bin/sh\necho "$SSHPASS"\n' >/usr/local/bin/password
chmod +x /usr/local/bin/sshpass /usr/local/bin/password
