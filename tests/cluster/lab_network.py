"""Hosts on a private network. It has no route out, and vanishes with the process that made it."""

import os
import shlex
import socket
import subprocess
import time
from contextlib import contextmanager, suppress
from pathlib import Path

UNSHARE = ("unshare", "--net", "--mount", "--propagation", "private", "--ipc", "--pid", "--mount-proc", "--kill-child")
HOME = Path("/run/lab")
"""A folder in memory that all hosts share."""
_PRIVATE = "/run/private"
_BEGUN_S = time.monotonic()


def say(text):
    print(f"{time.monotonic() - _BEGUN_S:6.1f}  {text}", flush=True)  # noqa: T201 - a script


def run(*command, stdin=None, **options):
    done = subprocess.run(list(map(str, command)), input=stdin, text=True, capture_output=True, check=False, **options)
    assert not done.returncode, f"{shlex.join(done.args)}: {done.stderr}"
    return done.stdout


def namespaces():
    return [str(Path(f"/proc/self/ns/{kind}").readlink()) for kind in ("net", "mnt", "pid")]


def is_isolated(outer):
    """Return whether this is the first process of new namespaces, which differ from the `outer` ones."""
    return os.getpid() == 1 and len(outer) == 3 and set(outer).isdisjoint(namespaces())


def send_signal(process, number):
    """Signal the program that `Network.start` has started, unless it has ended."""
    with suppress(FileNotFoundError, ProcessLookupError):
        for pid in Path(f"/proc/{process.pid}/task/{process.pid}/children").read_text().split():
            os.kill(int(pid), number)


class Network:
    """A bridge with this process and the hosts on it. Each host's output goes to a file in `logs`."""

    def __init__(self, outer, logs):
        if not is_isolated(outer) or run("ip", "-4", "-oneline", "address"):
            raise SystemExit("A scenario runs only in namespaces of its own: use `make cluster`.")
        self.logs, self._addresses = logs, {}
        for folder in ("/run", "/dev/shm", "/tmp/callboard-0"):  # noqa: S108 - hides the sockets of the machine's nodes
            if Path(folder).is_dir():
                run("mount", "--no-mtab", "-t", "tmpfs", "tmpfs", folder)
        run("mkdir", "-m", "1777", HOME, _PRIVATE)
        os.environ.update(XDG_RUNTIME_DIR=_PRIVATE, TMPDIR=_PRIVATE)
        os.chdir(HOME)
        for name, text in (
            ("hosts", f"127.0.0.1 localhost {socket.gethostname()}\n"),
            ("nsswitch.conf", "hosts: files\n"),
        ):
            (HOME / name).write_text(text)
            run("mount", "--bind", HOME / name, f"/etc/{name}")
        run(
            "ip",
            "-batch",
            "-",
            stdin="link set lo up\nlink add name switch address 02:00:00:00:00:01 type bridge\n"
            "address add 10.77.0.1/16 dev switch\nlink set switch up\n",
        )

    def address(self, host):
        """Return a host's address. The first call creates the host."""
        if host not in self._addresses:
            block, number = divmod(len(self._addresses), 150)
            address = self._addresses[host] = f"10.77.{block + 1}.{number + 100}"
            run(
                "ip",
                "-batch",
                "-",
                stdin=f"netns add {host}\nlink add name to-{host} type veth peer name eth0 netns "
                f"{host}\nlink set to-{host} master switch up\n",
            )
            run(
                "ip",
                "-netns",
                host,
                "-batch",
                "-",
                stdin=f"link set lo up\naddress add {address}/16 dev eth0\nlink set eth0 up\n",
            )
            self.point(host, host)
        return self._addresses[host]

    def point(self, name, host):
        """Point a name at a host, as a change in DNS does."""
        line = f"{self.address(host):15} {name}\n"
        with (HOME / "hosts").open("r+") as file:  # in place, so that no reader sees it empty
            lines = {old.split()[1]: old for old in file} | {name: line}
            file.seek(0)
            file.write("".join(lines.values()))

    def start(self, host, *command, **variables):
        """Start a program as a container's first process."""
        self.address(host)
        script = f'hostname {host} && mount -t tmpfs tmpfs {_PRIVATE} && exec "$@"'
        with (self.logs / f"{host}.log").open("ab") as log:
            return subprocess.Popen(
                [
                    "ip",
                    "netns",
                    "exec",
                    host,
                    "unshare",
                    "--uts",
                    "--pid",
                    "--mount-proc",
                    "--kill-child",
                    "sh",
                    "-c",
                    script,
                    "sh",
                    *map(str, command),
                ],
                stdout=log,
                stderr=log,
                env=os.environ | variables,
                start_new_session=True,
            )

    def drop(self, host, match="", hooks=("input", "output"), table="fault"):
        """Make a host silently drop the packets that match an nftables expression."""
        chains = "".join(
            f"chain {hook} {{ type filter hook {hook} priority 0; {hook[0]}ifname eth0 {match} drop; }}\n"
            for hook in hooks
        )
        run("ip", "netns", "exec", host, "nft", "-f", "-", stdin=f"table ip {table} {{\n{chains}}}\n")

    @contextmanager
    def dropping(self, host, *rule):
        self.drop(host, *rule)
        yield
        run("ip", "netns", "exec", host, "nft", "delete table ip fault")

    def forget_connections(self, host):
        """Drop the packets of a host's current connections for good, as after the restart of a NAT."""
        rows = run("ip", "netns", "exec", host, "ss", "-4Htn", "state", "established").splitlines()
        peers = ", ".join(row.split()[3].replace(":", " . ") for row in rows)
        self.drop(host, f"ip saddr . tcp sport {{ {peers} }}", ["input"], table="nat")
