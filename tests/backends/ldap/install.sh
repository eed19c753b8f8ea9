# `ci/setup --accounts` reads this file with the name of each service that it installs.
case "$1" in
openldap) debian_server slapd slapd.service ;;
samba)
    debian_server samba-ad-dc {samba-ad-dc,smbd,nmbd,winbind}.service
    recommends=false debian samba-ad-provision
    ;;
esac
