"""A RabbitMQ of the test's own, as the broker that a Celery app comes from."""

from __future__ import annotations

import os
import socket
from pathlib import Path

from servers.condaforge import conda
from servers.process import HOST, Server, free_port


class RabbitmqServer(Server):
    """One node with one user, `callboard`. It and its own port mapper listen only on the loopback interface."""

    name = "rabbitmq"
    ready_s = 180.0  # its start takes over a minute beside four other tests on two cores

    def __init__(self) -> None:
        super().__init__(conda("rabbitmq-server", "4.2.5", "rabbitmq-server"))

    @property
    def url(self) -> str:
        return f"amqp://callboard:{self.password}@{HOST}:{self.port}//"

    def command(self) -> list[str]:
        program = Path(self.programs["rabbitmq-server"])
        config = self.write(
            "rabbitmq.conf",
            f"listeners.tcp.1 = {HOST}:{self.port}\ndefault_user = callboard\ndefault_pass = {self.password}\n",
        )
        self.variables = {
            "PATH": f"{program.parent}{os.pathsep}{os.defpath}",
            "HOME": str(self.folder),
            "ERL_EPMD_ADDRESS": HOST,
            "ERL_EPMD_PORT": str(free_port()),
            "RABBITMQ_DIST_PORT": str(free_port()),
            "ERL_FLAGS": "+S 1 +sbwt none -kernel inet_dist_use_interface {127,0,0,1}",
            "RABBITMQ_NODENAME": "rabbit@localhost",
            "RABBITMQ_CONFIG_FILE": str(config),
            "RABBITMQ_LOGS": "-",
            "RABBITMQ_MNESIA_BASE": str(self.folder / "data"),
            "RABBITMQ_LOG_BASE": str(self.folder),
            "RABBITMQ_ENABLED_PLUGINS_FILE": str(self.write("plugins", "[].")),
        }
        # Erlang would start epmd as a daemon, which outlives the test.
        return ["/bin/sh", "-c", 'epmd & until epmd -names; do sleep 0.1; done; exec "$0"', str(program)]

    def answers(self) -> bool:
        with socket.create_connection((HOST, self.port), 2) as connection:
            connection.sendall(b"AMQP\x00\x00\x09\x01")
            return bool(connection.recv(1))
