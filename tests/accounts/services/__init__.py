"""The services by name. `ci/setup --accounts` installs them, and CI takes them in this order."""

from service import Service

from services.ldap import Openldap, Samba
from services.mongodb import MongodbReplicaSet, MongodbWithTls
from services.mysql import Mariadb, Mysql
from services.postgresql import Pgbouncer15, Pgbouncer18, Postgresql15, Postgresql18
from services.rabbitmq import Rabbitmq

SERVICES: dict[str, type[Service]] = {
    "postgresql-18": Postgresql18,
    "mysql": Mysql,
    "mongodb": MongodbWithTls,
    "postgresql-15": Postgresql15,
    "mariadb": Mariadb,
    "pgbouncer-18": Pgbouncer18,
    "mongodb-replica-set": MongodbReplicaSet,
    "pgbouncer-15": Pgbouncer15,
    "openldap": Openldap,
    "rabbitmq": Rabbitmq,
    "samba": Samba,
}
