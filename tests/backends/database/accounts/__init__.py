"""The databases by name. CI takes them in this order."""

from service import Service

from .mongodb import MongodbReplicaSet, MongodbWithTls
from .mysql import Mariadb, Mysql
from .postgresql import Pgbouncer15, Pgbouncer18, Postgresql15, Postgresql18
from .redis import Redis, ValkeyWithTls

SERVICES: dict[str, type[Service]] = {
    "postgresql-18": Postgresql18,
    "mysql": Mysql,
    "mongodb": MongodbWithTls,
    "redis": Redis,
    "postgresql-15": Postgresql15,
    "mariadb": Mariadb,
    "pgbouncer-18": Pgbouncer18,
    "mongodb-replica-set": MongodbReplicaSet,
    "pgbouncer-15": Pgbouncer15,
    "valkey": ValkeyWithTls,
}
