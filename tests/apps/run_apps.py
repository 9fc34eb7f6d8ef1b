"""Installs real applications outside the tree, and runs their cases on callboard's nodes: `make apps`.

Environments and prepared databases are cached beside the test servers. callboard is installed as a wheel, as users do.
"""

from __future__ import annotations

import argparse
import hashlib
import os
import shlex
import shutil
import socket
import subprocess
import sys
import sysconfig
import tempfile
from pathlib import Path

import servers
from applications import APPLICATIONS
from kit import ROOT
from servers.packages import cache, install_once, locked

HERE = Path(__file__).resolve().parent
CACHE = cache().parent / "apps"
LOCKS = ROOT / "requirements" / "apps"
UV = Path(sys.executable).with_name("uv")


class SetupError(Exception):
    """Raised when an application can't be installed or prepared."""


def run(*command: object, **options: object) -> None:
    """Run a command, whose output is shown only if it fails."""
    words = [str(word) for word in command]
    done = subprocess.run(words, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, check=False, **options)
    if done.returncode:
        raise SetupError(f"{shlex.join(words)} failed:\n{done.stdout[-4000:]}")


def environment(name: str) -> Path:
    """Return the folder of the application's virtual environment."""
    return CACHE / name / f"python{sysconfig.get_python_version()}"


def build_wheel(folder: Path) -> Path:
    """Build callboard from a copy, since setuptools writes into the source tree."""
    source = folder / "source"
    shutil.copytree(
        ROOT,
        source,
        ignore=shutil.ignore_patterns(
            ".*", "__pycache__", "*.egg-info", "build", "dist", "tests", "docs", "benchmarks", "examples"
        ),
    )
    run(UV, "build", "--wheel", "--no-build-isolation", "--python", sys.executable, "--out-dir", folder, source)
    return next(folder.glob("*.whl"))


def install(name: str, wheel: Path) -> None:
    """Bring the application's environment to its lock and this wheel, and check that all requirements hold."""
    home = environment(name)
    install_once(home, lambda: run(UV, "venv", "--python", sys.executable, home))
    run(UV, "pip", "sync", "--python", home, "--require-hashes", LOCKS / f"{name}.txt")
    run(UV, "pip", "install", "--python", home, "--no-deps", "--no-cache", wheel)
    run(UV, "pip", "check", "--python", home)


def shared_variables(
    name: str, folder: Path, postgresql: servers.PostgresqlServer, redis: servers.RedisServer
) -> dict[str, str]:
    """Return the addresses that every application gets. Of the caller's environment, only PATH is passed on."""
    with socket.create_server(("127.0.0.1", 0)) as web, socket.create_server(("127.0.0.1", 0)) as mail:
        ports = {"WEB_PORT": str(web.getsockname()[1]), "MAIL_PORT": str(mail.getsockname()[1])}
    programs = environment(name) / "bin", Path(postgresql.programs["postgres"]).parent
    return {
        "PATH": os.pathsep.join([*map(str, programs), os.environ["PATH"]]),
        "PYTHONPATH": os.pathsep.join(map(str, (HERE / "settings", folder))),
        "HOME": str(folder),
        "LANG": "C.UTF-8",
        "PYTHONUNBUFFERED": "1",
        **ports,
        "APP_FOLDER": str(folder),
        "APP_DATABASE": postgresql.url,
        "APP_REDIS": redis.url.removesuffix("/0"),
        "PGHOST": "127.0.0.1",
        "PGPORT": str(postgresql.port),
        "PGDATABASE": postgresql.database,
        "PGUSER": postgresql.user,
        "PGPASSWORD": postgresql.password,
        "REDIS_PORT": str(redis.port),
        "REDIS_USER": redis.user,
        "REDIS_PASSWORD": redis.password,
    }


def prepare(name: str, folder: Path, env: dict[str, str]) -> None:
    """Give the application its tables and files: by its setup the first time, and later from a copy."""
    setup = APPLICATIONS[name].setup
    key = hashlib.sha256(repr(setup).encode() + (LOCKS / f"{name}.in").read_bytes()).hexdigest()[:12]
    kept = CACHE / name / f"prepared-{key}"

    def set_up() -> None:
        for command in setup:
            print(f"{name}: {command} (only the first time)", flush=True)
            run(*shlex.split(command), cwd=folder, env=env)
        shutil.copytree(folder, kept / "files")
        run("pg_dump", "--format=custom", "--exclude-table=callboard*", "--file", kept / "database", env=env)

    if (kept / "whole").exists():
        shutil.copytree(kept / "files", folder, dirs_exist_ok=True)
        run("pg_restore", "--exit-on-error", "--dbname", env["PGDATABASE"], kept / "database", env=env)
    else:
        install_once(kept, set_up)


def passes(name: str, started_by: str, wheel: Path, folder: Path, pytest_arguments: list[str]) -> bool:
    """Run one application's cases on servers of its own, with one of its `commands`."""
    folder.mkdir()
    print(f"{name}, on a {started_by}: installing in {CACHE / name}", flush=True)
    with locked(CACHE / f"{name}.lock"), servers.postgresql() as postgresql, servers.redis() as redis:
        env = shared_variables(name, folder, postgresql, redis)
        env |= {key: value.format_map(env) for key, value in APPLICATIONS[name].variables.items()}
        try:
            install(name, wheel)
            prepare(name, folder, env)
        except SetupError as error:
            print(f"{name}: {error}", file=sys.stderr)
            return False
        env |= {key: value.format_map(env) for key, value in APPLICATIONS[name].switch.items()}
        env["APP_COMMAND"] = started_by
        command = ["python", "-m", "pytest", "-c", str(HERE / "pytest.ini"), str(HERE / f"cases_{name}.py")]
        return subprocess.run([*command, *pytest_arguments], cwd=folder, env=env, check=False).returncode == 0


def lock(uv_arguments: list[str]) -> None:
    """Pin each application together with callboard's dependencies. This fails if a bound of ours excludes it."""
    for name in APPLICATIONS:
        run(
            UV,
            "pip",
            "compile",
            "--python",
            sys.executable,
            "--extra",
            "postgresql",
            "--generate-hashes",
            "--no-annotate",
            "--custom-compile-command",
            "make lock",
            *uv_arguments,
            "--output-file",
            LOCKS / f"{name}.txt",
            ROOT / "setup.cfg",
            LOCKS / "common.in",
            LOCKS / f"{name}.in",
        )


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, epilog="Other arguments go to pytest, or with --lock to uv.")
    parser.add_argument("--only", nargs="+", choices=APPLICATIONS, default=list(APPLICATIONS))
    parser.add_argument("--command", choices=("worker", "node"), help="only Celery's worker, or only callboard's node")
    parser.add_argument("--lock", action="store_true", help="write requirements/apps/*.txt, and run nothing")
    options, others = parser.parse_known_args()
    if options.lock:
        lock(others)
        return 0
    CACHE.mkdir(parents=True, exist_ok=True)
    folder = Path(tempfile.mkdtemp(prefix="callboard-apps-"))
    wheel = build_wheel(folder)
    runs = {
        f"{name}-{command}": (name, command)
        for name in options.only
        for command in APPLICATIONS[name].commands
        if options.command in (None, command)
    }
    failed = [
        label for label, (name, command) in runs.items() if not passes(name, command, wheel, folder / label, others)
    ]
    if failed:
        print(f"Failed: {', '.join(failed)}. The nodes' logs are in {folder}.", file=sys.stderr)
        return 1
    shutil.rmtree(folder)
    print(f"Passed: {', '.join(runs)}.")
    return 0


if __name__ == "__main__":
    sys.exit(main())
