# Servers for the tests on systems without apt: `docker compose -f tests/servers/compose.yaml up --wait`, then
#   export CALLBOARD_TEST_REDIS_URL=redis://127.0.0.1:26379/0
#   export CALLBOARD_TEST_POSTGRESQL_URL=postgresql://callboard:callboard@127.0.0.1:25432/callboard
#   export CALLBOARD_TEST_MARIADB_URL=mariadb://root:callboard@127.0.0.1:23306/callboard
#   export CALLBOARD_TEST_MYSQL_URL=mysql://root:callboard@127.0.0.1:23307/callboard
#   export CALLBOARD_TEST_ETCD_URL=etcd://127.0.0.1:22379
#   export CALLBOARD_TEST_ZOOKEEPER_URL=zookeeper://127.0.0.1:22181
#   export CALLBOARD_TEST_CONSUL_URL=consul://127.0.0.1:28500
# Tests that kill and stop servers need programs on this machine, and are skipped without.
services:
  redis:
    image: redis:7
    command: [redis-server, --save, "", --appendonly, "yes", --databases, "1000"]
    ports: ["127.0.0.1:26379:6379"]
    healthcheck: {test: [CMD, redis-cli, ping], interval: 1s, retries: 30}
  postgresql:
    image: postgres:15
    command: [postgres, -c, fsync=off, -c, max_connections=200]
    environment: {POSTGRES_USER: callboard, POSTGRES_PASSWORD: callboard, POSTGRES_DB: callboard}
    ports: ["127.0.0.1:25432:5432"]
    healthcheck: {test: [CMD, pg_isready, -U, callboard], interval: 1s, retries: 30}
  mariadb:
    image: mariadb:10.11
    environment: {MARIADB_ROOT_PASSWORD: callboard, MARIADB_DATABASE: callboard}
    ports: ["127.0.0.1:23306:3306"]
    healthcheck: {test: [CMD, healthcheck.sh, --connect, --innodb_initialized], interval: 1s, retries: 30}
  mysql:
    image: mysql:8.4
    environment: {MYSQL_ROOT_PASSWORD: callboard, MYSQL_DATABASE: callboard}
    ports: ["127.0.0.1:23307:3306"]
    healthcheck: {test: [CMD, mysqladmin, ping, --host, 127.0.0.1], interval: 1s, retries: 60}
  consul:
    image: hashicorp/consul:1.15
    command: [agent, -server, -bootstrap, -client, 0.0.0.0, -hcl, "performance { raft_multiplier = 1 }"]
    ports: ["127.0.0.1:28500:8500"]
    healthcheck: {test: [CMD, consul, catalog, nodes], interval: 1s, retries: 30}
  etcd:
    image: quay.io/coreos/etcd:v3.5.16
    command: [etcd, --heartbeat-interval, "20", --election-timeout, "200", --listen-client-urls, "http://0.0.0.0:2379",
              --advertise-client-urls, "http://127.0.0.1:2379"]
    ports: ["127.0.0.1:22379:2379"]
    healthcheck: {test: [CMD, etcdctl, endpoint, health], interval: 1s, retries: 30}
  zookeeper:
    image: zookeeper:3.8
    environment:
      ZOO_TICK_TIME: 200
      ZOO_CFG_EXTRA: minSessionTimeout=400 maxSessionTimeout=60000 forceSync=no admin.enableServer=false
      ZOO_MAX_CLIENT_CNXNS: 0
      ZOO_4LW_COMMANDS_WHITELIST: srvr
      JVMFLAGS: -Xmx128m -XX:+UseSerialGC
    ports: ["127.0.0.1:22181:2181"]
    healthcheck: {test: [CMD, zkServer.sh, status], interval: 1s, retries: 30}
