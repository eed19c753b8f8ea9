# A PostgreSQL server at db:5432, as a page for administrators of databases would set it up.
develop
address 10.1.0.3 db
certificate /srv/db/server db
programs=$(ls -d /usr/lib/postgresql/*/bin | tail -n 1)
echo initial >/srv/db/password
chown -R postgres /srv/db
as_owner() { (cd /srv/db && runuser -u postgres -- "$@"); }
as_owner "$programs/initdb" -D /srv/db/data -A scram-sha-256 --pwfile=/srv/db/password --no-sync >/dev/null
echo "host all all 10.1.0.0/24 scram-sha-256" >>/srv/db/data/pg_hba.conf
as_owner "$programs/pg_ctl" -D /srv/db/data -w -l /srv/db/log start -o "-k /srv/db -c fsync=off -c listen_addresses=db -c ssl=on \
    -c ssl_cert_file=/srv/db/server.crt -c ssl_key_file=/srv/db/server.key"
PGPASSWORD=initial psql -q -h db -U postgres <<'END'
CREATE DATABASE app;
CREATE ROLE vault LOGIN CREATEROLE PASSWORD 'initial';
\c app
CREATE TABLE t (a int);
ALTER TABLE t OWNER TO vault;
SET ROLE vault;
CREATE ROLE reports LOGIN;
END
