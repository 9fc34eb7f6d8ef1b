"""Real servers for tests, without root and without touching the system.

    with servers.redis() as server:
        server.url
        server.kill()
        server.start()

A machine that has no such server and can't get it skips the test with the reason, and fails it under CI=true.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from kit import require
from tiers import untested

from servers.consulserver import ConsulEnsemble, ConsulOptions, ConsulServer
from servers.etcdserver import EtcdEnsemble, EtcdLearner, EtcdOptions, EtcdProxy, EtcdServer
from servers.mariadbserver import MariadbOptions, MariadbServer
from servers.mysqlserver import MysqlOptions, MysqlServer
from servers.nginxserver import NginxServer
from servers.packages import Missing
from servers.pgbouncerserver import Pgbouncer, PgbouncerOptions
from servers.postgresqlserver import PostgresqlOptions, PostgresqlServer, PostgresqlStandby
from servers.process import Broken, Server
from servers.prometheusserver import PrometheusServer
from servers.rabbitmqserver import RabbitmqServer
from servers.redisgroups import Clustered, Watched
from servers.redisserver import RedisOptions, RedisServer
from servers.zookeeperserver import ZookeeperEnsemble, ZookeeperOptions, ZookeeperServer

if TYPE_CHECKING:
    from collections.abc import Sequence
    from pathlib import Path

__all__ = [
    "Broken",
    "ConsulEnsemble",
    "ConsulServer",
    "EtcdEnsemble",
    "EtcdServer",
    "MariadbServer",
    "Missing",
    "NginxServer",
    "Pgbouncer",
    "PostgresqlServer",
    "PrometheusServer",
    "RedisServer",
    "Server",
    "ZookeeperEnsemble",
    "ZookeeperServer",
    "consul",
    "consul_ensemble",
    "etcd",
    "etcd_ensemble",
    "etcd_learner",
    "etcd_proxy",
    "mariadb",
    "mysql",
    "nginx",
    "pgbouncer",
    "postgresql",
    "postgresql_standby",
    "prometheus",
    "rabbitmq",
    "redis",
    "redis_cluster",
    "redis_watched",
    "zookeeper",
    "zookeeper_ensemble",
]


def redis(**options: object) -> RedisServer:
    """A new Redis, not yet started; options: see RedisOptions."""
    return _made("redis", lambda: RedisServer(RedisOptions(**options)))


def postgresql(**options: object) -> PostgresqlServer:
    """A new PostgreSQL, not yet started; options: see PostgresqlOptions."""
    return _made("postgresql", lambda: PostgresqlServer(PostgresqlOptions(**options)))


def postgresql_standby(primary: PostgresqlServer) -> PostgresqlStandby:
    """A new PostgreSQL that follows one that runs, not yet started."""
    return _made("postgresql", lambda: PostgresqlStandby(primary))


def redis_watched() -> Watched:
    """A Redis with a replica and a Sentinel, started by `with`."""
    return _made("redis", Watched)


def redis_cluster() -> Clustered:
    """A Redis Cluster of two servers, started by `with`."""
    return _made("redis", Clustered)


def pgbouncer(behind: PostgresqlServer, **options: object) -> Pgbouncer:
    """A new PgBouncer before a PostgreSQL that runs, not yet started; options: see PgbouncerOptions."""
    return _made("pgbouncer", lambda: Pgbouncer(PgbouncerOptions(behind, **options)))


def mariadb(**options: object) -> MariadbServer:
    """A new MariaDB, not yet started; options: see MariadbOptions."""
    return _made("mariadb", lambda: MariadbServer(MariadbOptions(**options)))


def mysql(**options: object) -> MysqlServer:
    """A new MySQL, not yet started; options: see MysqlOptions."""
    return _made("mysql", lambda: MysqlServer(MysqlOptions(**options)))


def nginx(locations: str, **files: str) -> NginxServer:
    """A new nginx, not yet started, with these locations; `{folder}` stands there for the one with the files."""
    return _made("nginx", lambda: NginxServer(locations, files))


def prometheus(targets: Sequence[str], rules: Path) -> PrometheusServer:
    """A new Prometheus, not yet started."""
    return _made("prometheus", lambda: PrometheusServer(targets, rules))


def rabbitmq() -> RabbitmqServer:
    """A new RabbitMQ, not yet started."""
    return _made("rabbitmq", RabbitmqServer)


def consul(**options: object) -> ConsulServer:
    """A new Consul, not yet started; options: see ConsulOptions."""
    return _made("consul", lambda: ConsulServer(ConsulOptions(**options)))


def consul_ensemble() -> ConsulEnsemble:
    """Three new servers of one Consul, started by `with`."""
    return _made("consul", ConsulEnsemble)


def etcd(**options: object) -> EtcdServer:
    """A new etcd, not yet started; options: see EtcdOptions."""
    return _made("etcd", lambda: EtcdServer(EtcdOptions(**options)))


def etcd_ensemble(election_timeout_ms: int = 200) -> EtcdEnsemble:
    """Three new etcd servers that elect a leader of theirs, not yet started."""
    return _made("etcd", lambda: EtcdEnsemble(election_timeout_ms))


def etcd_learner(leader: EtcdServer) -> EtcdLearner:
    """A new member of an etcd that runs, not yet started; it has no vote."""
    return _made("etcd", lambda: EtcdLearner(leader))


def etcd_proxy(behind: EtcdServer) -> EtcdProxy:
    """An etcd's grpc-proxy before a server that runs, not yet started."""
    return _made("etcd", lambda: EtcdProxy(behind))


def zookeeper(**options: object) -> ZookeeperServer:
    """A new ZooKeeper, not yet started; options: see ZookeeperOptions."""
    return _made("zookeeper", lambda: ZookeeperServer(ZookeeperOptions(**options)))


def zookeeper_ensemble(**options: object) -> ZookeeperEnsemble:
    """Three new ZooKeepers, not yet started; options: see ZookeeperEnsemble."""
    return _made("zookeeper", lambda: ZookeeperEnsemble(**options))


def _made(name, make):
    try:
        return make()
    except Missing as error:
        require(None, untested.skip_reason(name, str(error)))
        raise
