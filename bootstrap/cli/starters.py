"""The files that `callboard init` writes; those of examples/deployment are made of the same texts (`make docs`)."""

from __future__ import annotations

from string import Template
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from collections.abc import Sequence

MODULE: Final = '''\
"""Jobs of this application. Nodes run them: `callboard node`. Any program here can push them, as the last line does."""

import callboard


@callboard.job(max_attempts=3, retry_after=10, strict=True)
def greet(name: str) -> str:
    """Say hello; what a job prints is an event of its node, and what it returns is its result."""
    print(f"hello, {name}")
    return f"hello, {name}"


if __name__ == "__main__":
    print(greet.push("Ada"))
'''

_SETTINGS: Final = Template("""\
# For the nodes, commands and programs in this folder. `callboard doctor` shows each value and its source.
app = ["$module"]                    # modules that define jobs
store = "sqlite:///callboard.db"  # where jobs are kept. An address with a password belongs in CALLBOARD_STORE
queues = ["default:5"]            # NAME:SLOTS: how many jobs of a queue run at once
""")

_UNIT: Final = Template("""\
# A node under systemd. Copy this to /etc/systemd/system/callboard.service, then:
#   systemctl daemon-reload && systemctl enable --now callboard
[Unit]
Description=callboard node
Wants=network-online.target
After=network-online.target
# Keep restarting, however long the store is unavailable.
StartLimitIntervalSec=0

[Service]
Type=exec
User=$user
WorkingDirectory=$folder
# CALLBOARD_STORE=... and CALLBOARD_CLUSTER=..., with passwords: owner root, mode 0600. The file may be missing.
EnvironmentFile=-/etc/callboard/node.env
ExecStart=$program node --node-id %H $options--stop-grace 30 --log-format json
# SIGTERM is for the node alone, which lets its worker processes finish; what is left at the end is killed.
KillMode=mixed
# A job that the kernel kills for memory is one lost run. By default, systemd would stop the whole node for it.
OOMPolicy=continue
# 30 s for running jobs, and 20 s to store their results, end the session and stop the actors.
TimeoutStopSec=60
Restart=on-failure
RestartSec=2
# 2: a setting is wrong, and the next start would fail too.
RestartPreventExitStatus=2
# Where the node's socket is: `XDG_RUNTIME_DIR=/run/callboard callboard status`, as the same user.
RuntimeDirectory=callboard
RuntimeDirectoryMode=0700
Environment=XDG_RUNTIME_DIR=/run/callboard
NoNewPrivileges=yes
ProtectSystem=full
ProtectHome=$protect_home

[Install]
WantedBy=multi-user.target
""")

_HOMES: Final = ("/home/", "/root/", "/run/user/")
"""The folders that systemd's ProtectHome hides."""

_CONTAINER: Final = Template("""\
# A node in a container, which runs as any user and with a read-only root. Build it in your application's folder:
#   docker build -t myapp-node -f Containerfile .
#   docker run --init --read-only --tmpfs /tmp --stop-timeout 60 --env-file node.env myapp-node
FROM python:3.15-slim

WORKDIR /srv/myapp
$requirements
COPY . .
# Any user may read it, whatever the modes were where it was built; Python can't write its caches later.
RUN chmod -R a+rX . && python -m compileall -q .

# A number, by which Kubernetes sees that it is not root. Another one does as well: the node needs no name and no home.
USER 10001:0
ENV HOME=/tmp PYTHONUNBUFFERED=1 PYTHONDONTWRITEBYTECODE=1
# The exec form: SIGTERM reaches the node itself, not a shell that would not pass it on.
ENTRYPOINT ["callboard"]
CMD ["node", $options"--stop-grace", "30", "--log-format", "json"]
STOPSIGNAL SIGTERM
""")

COMPOSE: Final = """\
# Nodes, and the PostgreSQL that keeps their jobs:
#   docker compose up --build --detach --scale node=2
#   docker compose exec node callboard push greet --arg name=Ada
#   docker compose exec node callboard status
services:
  node:
    build:
      context: .
      dockerfile: Containerfile
    environment:
      CALLBOARD_STORE: postgresql://callboard:${DB_PASSWORD}@db/callboard
    depends_on:
      db:
        condition: service_healthy
    init: true
    read_only: true
    tmpfs: /tmp
    cap_drop: [ALL]
    security_opt: ["no-new-privileges:true"]
    stop_grace_period: 60s
    restart: on-failure
  db:
    image: postgres:17
    environment:
      POSTGRES_USER: callboard
      POSTGRES_PASSWORD: ${DB_PASSWORD:?set it in .env}
    volumes:
      - db:/var/lib/postgresql/data
    healthcheck:
      # By TCP: while the database is made, the server answers on its socket alone.
      test: ["CMD", "pg_isready", "--host", "127.0.0.1", "--username", "callboard"]
      interval: 2s
      retries: 30
volumes:
  db:
"""

IGNORED: Final = """\
.env
.git
.venv
venv
**/__pycache__
*.db
*.db-*
"""

_BY_ADDRESS: Final = """\
# requirements.txt names callboard by its address, as it is not on PyPI, with the extras of your store and cluster:
# callboard[postgresql,etcd] @ https://git.example.org/callboard.tar.gz
COPY requirements.txt ."""
_BY_WHEEL: Final = """\
COPY requirements.txt .
COPY wheels wheels"""
_INSTALL: Final = "\nRUN pip install --no-cache-dir --requirement requirements.txt"


def settings(module: str) -> str:
    """Return the text of callboard.toml."""
    return _SETTINGS.substitute(module=module)


def unit(user: str, folder: str, program: str, options: Sequence[str] = (), reads: Sequence[str] = ()) -> str:
    """Return the text of callboard.service.

    Args:
        user: The user that runs the node.
        folder: Its absolute working directory.
        program: The command that starts callboard, quoted for systemd.
        options: Flags for the node, beyond its folder's settings.
        reads: Other absolute paths that the node needs. One in a home folder turns ProtectHome off.
    """
    at_home = any(f"{path}/".startswith(_HOMES) for path in (folder, *reads))
    return _UNIT.substitute(
        user=user,
        folder=folder.replace("%", "%%"),
        program=program,
        options="".join(f"{word} " for word in options),
        protect_home="no" if at_home else "yes",
    )


def container(options: Sequence[str] = (), *, wheels: bool) -> str:
    """Return the text of the Containerfile.

    Args:
        options: As for `unit`.
        wheels: Install callboard from the folder `wheels`.
    """
    return _CONTAINER.substitute(
        options="".join(f'"{word}", ' for word in options),
        requirements=(_BY_WHEEL if wheels else _BY_ADDRESS) + _INSTALL,
    )
