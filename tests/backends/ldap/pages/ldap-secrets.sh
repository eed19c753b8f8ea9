# ldap.example has the engine's account, and three accounts of services.
address 10.1.0.4 ldap.example
certificate /srv/ldap ldap.example
cp /etc/ssl/example.crt ca.pem
export BIND_PASSWORD=sesame
cat >/srv/slapd.conf <<END
include /etc/ldap/schema/core.schema
moduleload /usr/lib/ldap/back_mdb
TLSCertificateFile /srv/ldap.crt
TLSCertificateKeyFile /srv/ldap.key
database mdb
suffix dc=example
directory /srv
access to * by dn.exact=cn=holdfast,dc=example write by anonymous auth
END
{
    printf 'dn: dc=example\nobjectClass: dcObject\nobjectClass: organization\no: Example\n\n'
    printf 'dn: ou=services,dc=example\nobjectClass: organizationalUnit\n\n'
    printf 'dn: cn=%s,dc=example\nobjectClass: person\nsn: service\nuserPassword: sesame\n\n' holdfast {billing,tester1,tester2},ou=services
} | slapadd -f /srv/slapd.conf
slapd -f /srv/slapd.conf -h ldaps://ldap.example
develop
