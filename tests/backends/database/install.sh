# `ci/setup --accounts` reads this file with the name of each service that it installs.
[[ $1 != pgbouncer-* ]] || recommends=false debian pgbouncer
case "$1" in
postgresql-15 | pgbouncer-15) debian postgresql-15 ;;
postgresql-18 | pgbouncer-18) conda postgresql=18.6 ;;
mariadb) debian mariadb-server ;;
redis) debian_server redis-server redis-server.service ;;
valkey) conda valkey-server=9.1 ;;
mongodb*) conda mongodb=8.3.7 ;;
esac
