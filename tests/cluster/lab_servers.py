"""Servers on the lab's hosts, with default settings and their data in memory."""

import json
import os
import platform
import shutil
import socket
import urllib.request
from pathlib import Path

import psycopg
import redis
from kit import eventually
from lab_network import HOME, run
from servers import consulserver, etcdserver, mysqlserver, pgbouncerserver, postgresqlserver, redisserver
from servers import zookeeperserver as zookeepers
from servers.condaforge import conda
from servers.packages import Programs, find

WAIT_S = 120.0
NOBODY = ("setpriv", "--reuid=65534", "--regid=65534", "--clear-groups")
SENTINEL_PORT = 26379
_RECIPES = {
    module.RECIPE.name: module.RECIPE
    for module in (consulserver, etcdserver, pgbouncerserver, postgresqlserver, redisserver, zookeepers)
}


def programs(name):
    """Return a server's programs. The first call may fetch them, which only works outside the lab."""
    if name == "java":
        return Programs({"java": Path(here)}) if (here := shutil.which("java")) else find(zookeepers.JAVA)
    return conda("mysql-server", mysqlserver.RELEASE, "mysqld") if name == "mysql" else find(_RECIPES[name])


def answers(ask, what):
    """Wait until a server gives a true answer, and return it."""

    def attempt():
        try:
            return ask()
        except OSError, psycopg.OperationalError, redis.RedisError:
            return None

    return eventually(attempt, WAIT_S, what)


def http_json(url):
    with urllib.request.urlopen(url, timeout=20) as answer:  # noqa: S310 - a host of the lab
        return json.load(answer)


def _listens(host, port):
    answers(lambda: socket.create_connection((host, port), 2), f"{host} listens").close()


def _file(name, text):
    (HOME / name).write_text(text)
    return HOME / name


def sql(host, *statements):
    """Run statements through the server's socket file, which no partition affects. Return the last one's rows."""
    with psycopg.connect(host=str(HOME / host), user="admin", dbname="postgres", autocommit=True) as connection:
        *_, last = map(connection.execute, statements)
        return last.fetchall() if last.description else None


def start_postgresql(network, host="db1", standby_of=None):
    found, data = programs("postgresql"), HOME / host
    if standby_of:
        shutil.rmtree(data, ignore_errors=True)
        run(
            *NOBODY,
            Path(found["postgres"]).with_name("pg_basebackup"),
            "--host",
            standby_of,
            "--username=admin",
            "--pgdata",
            data,
            "--write-recovery-conf",
            "--checkpoint=fast",
            env=found.environment(),
        )
    else:
        run(
            *NOBODY,
            found["initdb"],
            data,
            "--username=admin",
            "--auth=trust",
            "--encoding=UTF8",
            "--no-locale",
            env=found.environment(),
        )
        _file(f"{host}/pg_hba.conf", "local all all trust\nhost all,replication all samenet trust\n")
    process = network.start(host, *NOBODY, found["postgres"], "-D", data, "-k", data, "-h", host, **found.variables)
    answers(lambda: sql(host, "SELECT 1"), f"{host} answers")
    if standby_of:
        sql(standby_of, "ALTER SYSTEM SET synchronous_standby_names = '*'", "SELECT pg_reload_conf()")
        answers(lambda: sql(standby_of, "SELECT 1 FROM pg_stat_replication WHERE sync_state = 'sync'"), "it is in sync")
    else:
        sql(host, "CREATE USER app", "CREATE DATABASE jobs OWNER app")
    return process


def ask_redis(host, *command, port=6379):
    with redis.Redis(host, port, socket_timeout=3, decode_responses=True, protocol=2) as connection:
        return connection.execute_command(*command)


def start_redis(network, host="db1", *settings, is_sentinel=False):
    found = programs("redis")
    (HOME / host).mkdir()
    durable = () if is_sentinel else ("appendonly yes", "appendfsync always", "repl-diskless-sync-delay 0")
    config = _file(f"{host}/redis.conf", "\n".join(("protected-mode no", f"dir {HOME / host}", *durable, *settings)))
    network.start(host, found["redis-server"], config, *(["--sentinel"] if is_sentinel else []), **found.variables)
    _listens(host, SENTINEL_PORT if is_sentinel else 6379)


def _postgresql(network):
    start_postgresql(network)
    return "postgresql://app@db1/jobs"


def _pgbouncer(network):
    start_postgresql(network)
    found, users = programs("pgbouncer"), _file("users", '"app" ""\n')
    config = _file(
        "pgbouncer.ini",
        "\n".join(
            (
                "[databases]",
                f"jobs = host={network.address('db1')}",
                "[pgbouncer]",
                "listen_addr = *",
                "unix_socket_dir =",
                "auth_type = trust",
                f"auth_file = {users}",
                "pool_mode = transaction",
                "max_client_conn = 2000",
            )
        ),
    )
    network.start("pooler", *NOBODY, found["pgbouncer"], config, **found.variables)
    _listens("pooler", 6432)
    return "postgresql://app@pooler:6432/jobs"


def _redis(network):
    start_redis(network)
    return "redis://db1"


def _mysql(network):
    server = programs("mysql")["mysqld"], "--no-defaults", "--user=root", f"--datadir={HOME}/db1"
    run(*server, "--initialize-insecure")
    users = _file("users", "CREATE DATABASE jobs;\nCREATE USER app;\nGRANT ALL ON *.* TO app;\n")
    network.start(
        "db1",
        *server,
        f"--init-file={users}",
        f"--socket={HOME}/mysql",
        "--mysqlx=OFF",
        "--skip-name-resolve",
        f"--bind-address={network.address('db1')}",
    )
    answers(lambda: "ready for connections" in (network.logs / "db1.log").read_text(), "MySQL is ready")
    return "mysql://app@db1/jobs"


def _etcd(network):
    found, url = programs("etcd"), f"http://{network.address('backend')}:2379"
    arch = {"ETCD_UNSUPPORTED_ARCH": "arm64"} if platform.machine() == "aarch64" else {}
    network.start(
        "backend", found["etcd"], "--listen-client-urls", url, "--advertise-client-urls", url, **found.variables, **arch
    )
    answers(lambda: http_json(f"{url}/version")["etcdcluster"] != "not_decided", "etcd is ready")
    return "etcd://backend"


def _consul(network):
    found, address = programs("consul"), network.address("backend")
    network.start(
        "backend",
        found["consul"],
        "agent",
        "-server",
        "-bootstrap",
        f"-data-dir={HOME}/consul",
        f"-bind={address}",
        f"-client={address}",
        "-hcl=disable_update_check=true",
        **found.variables,
    )
    answers(lambda: http_json("http://backend:8500/v1/health/node/backend"), "Consul is ready")
    return "consul://backend:8500"


def _zookeeper(network):
    java, jars = programs("java"), os.pathsep.join(map(str, programs("zookeeper").paths.values()))
    config = _file("zoo.cfg", f"dataDir={HOME}/zookeeper\nclientPort=2181\ntickTime=2000\nadmin.enableServer=false\n")
    network.start(
        "backend",
        java["java"],
        "-Xmx128m",
        "-XX:-UsePerfData",
        "-XX:TieredStopAtLevel=1",
        "-cp",
        jars,
        "org.apache.zookeeper.server.ZooKeeperServerMain",
        config,
        **java.variables,
    )
    _listens("backend", 2181)
    return "zookeeper://backend:2181"


def start(network, name):
    """Start a store on the host `db1`, or a cluster backend on `backend`, and return its address."""
    return {
        "postgresql": _postgresql,
        "pgbouncer": _pgbouncer,
        "redis": _redis,
        "mysql": _mysql,
        "etcd": _etcd,
        "consul": _consul,
        "zookeeper": _zookeeper,
    }[name](network)
