"""A Patroni cluster on loopback: etcd, and two nodes in synchronous mode."""

from __future__ import annotations

import json
import os
import secrets
import shutil
import signal
import subprocess
import sys
import tempfile
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from threading import Event
from typing import Any, Final

import psycopg

from tests.rig.processes import Process, wait_until
from tools.debian import ProgramError, find_program, serving
from tools.machine import LOOPBACK, free_port
from tools.postgres import DEFAULTS, USER, PostgresServer
from tools.postgres_binaries import (
    PostgresError,
    account,
    give_to_server,
    is_root,
    place_of_servers,
    reachable,
    run_as_server,
)

PATRONI: Final = "4.1.6"

#: Patroni's shortest ``ttl``, which is how long a dead primary keeps the leader key.
CLUSTER_SETTINGS: Final = {
    "ttl": 20,
    "loop_wait": 5,
    "retry_timeout": 5,
    "synchronous_mode": True,
    "postgresql": {"use_pg_rewind": True},
}

#: The data needs to survive a server crash, but not a machine crash.
SERVER_SETTINGS: Final = {
    "fsync": "off",
    **{name: DEFAULTS[name] for name in ("unix_socket_directories", "log_line_prefix")},
}


class Node(PostgresServer):
    """A server that Patroni creates and runs.

    Args:
        base_dir: for its data and configuration.
        log: for the output of Patroni and the server.
        etcd: the address of etcd.
        password: of the superuser, and of Patroni's API.
    """

    def __init__(self, base_dir: Path, log: Path, *, etcd: str, password: str) -> None:
        super().__init__(base_dir, port=free_port())
        self.name, self.log_path = base_dir.name, log
        self._password_path.write_text(password)
        self._password_path.chmod(0o600)
        self._patroni: Process | None = None
        self._file = self.data_dir.with_name("patroni.yml")
        self._file.touch(0o600)
        self._file.write_text(json.dumps(self._configuration(etcd, password)))
        for path in (self._file, self._file.parent):
            give_to_server(path)

    def start(self) -> None:
        """Start Patroni, without waiting for the server."""
        user = account() if is_root() else None
        with self.log_path.open("ab") as log:
            popen = subprocess.Popen(
                [*_patroni_command("patroni"), self._file],
                cwd="/",
                env={"PATH": os.defpath, "LC_ALL": "C"},
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                user=user and user.pw_uid,
                group=user and user.pw_gid,
                extra_groups=user and [],
            )
        self._patroni = Process(popen, self.log_path)

    def kill(self, number: signal.Signals = signal.SIGKILL) -> None:
        """Kill Patroni, so that it can't restart the server or resign, and then the server."""
        if self._patroni is None:
            return
        self._patroni.kill()
        self._patroni = None
        with suppress(FileNotFoundError, ProcessLookupError):
            os.kill(int((self.data_dir / "postmaster.pid").read_text().split()[0]), number)

    def hand_over(self, successor: Node) -> None:
        """Make a planned switchover."""
        options = ["--force", f"--leader={self.name}", f"--candidate={successor.name}"]
        command = [*_patroni_command("patronictl"), f"--config-file={self._file}", "switchover"]
        if (done := run_as_server([*command, *options])).returncode != 0:
            raise ProgramError(f"The switchover failed:\n{done.stdout}")

    def is_primary(self) -> bool:
        """Return whether it accepts writes."""
        return self._holds("NOT pg_is_in_recovery()")

    def has_standby(self) -> bool:
        """Return whether its commits wait for the other node."""
        return self._holds("EXISTS (SELECT FROM pg_stat_replication WHERE sync_state = 'sync')")

    def _holds(self, condition: str) -> bool:
        # There is no URL until Patroni has configured the server.
        with (
            suppress(psycopg.OperationalError, PostgresError),
            psycopg.connect(self.url(), connect_timeout=3) as connection,
        ):
            return connection.execute(f"SELECT {condition}".encode()).fetchone() == (True,)
        return False

    def _configuration(self, etcd: str, password: str) -> dict[str, Any]:
        api, address = f"{LOOPBACK}:{free_port()}", f"{LOOPBACK}:{self._given_port}"
        login = {"username": USER, "password": password}
        return {
            "scope": "pgjobs",
            "name": self.name,
            "etcd3": {"hosts": etcd},
            "restapi": {"listen": api, "connect_address": api, "authentication": login},
            "watchdog": {"mode": "off"},
            "bootstrap": {
                "dcs": CLUSTER_SETTINGS,
                "initdb": ["no-sync", "no-locale", {"encoding": "UTF8"}],
            },
            "postgresql": {
                "listen": address,
                "connect_address": address,
                "bin_dir": str(self._binaries),
                "data_dir": str(self.data_dir),
                "pgpass": str(self.data_dir.with_name("pgpass")),
                "authentication": {
                    "superuser": login,
                    "replication": login | {"username": "replicator"},
                },
                "pg_hba": [
                    f"host {database} all {LOOPBACK}/32 scram-sha-256"
                    for database in ("all", "replication")
                ],
                "basebackup": ["no-sync", {"checkpoint": "fast"}],
                "parameters": SERVER_SETTINGS,
            },
        }


@contextmanager
def cluster(logs: Path) -> Iterator[tuple[Node, Node]]:
    """Yield the primary and its synchronous standby, and remove all but the logs afterward."""
    _fetch_patroni()
    with ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="pgjobs-")))
        folder.chmod(0o711)
        etcd = stack.enter_context(_etcd(folder / "etcd", logs / "etcd.log"))
        password = secrets.token_hex(16)
        first, second = (
            Node(reachable(folder) / name, logs / f"{name}.log", etcd=etcd, password=password)
            for name in ("node1", "node2")
        )
        for node, is_ready in ((first, first.is_primary), (second, first.has_standby)):
            node.start()
            # An immediate shutdown frees the server's shared memory.
            stack.callback(node.kill, signal.SIGQUIT)
            wait_for(is_ready, f"{node.name} has started")
        yield first, second


def wait_for(condition: Callable[[], bool], what: str) -> None:
    """Wait for a state of the cluster. Each try opens a connection, so they are spaced out."""
    wait_until(lambda: condition() or Event().wait(0.25), what, patience=120)


@contextmanager
def _etcd(folder: Path, log: Path) -> Iterator[str]:
    program, environment = find_program("etcd", ["etcd-server"])
    port, peer = free_port(), f"http://{LOOPBACK}:{free_port()}"
    options = {
        "data-dir": folder,
        "listen-client-urls": f"http://{LOOPBACK}:{port}",
        "advertise-client-urls": f"http://{LOOPBACK}:{port}",
        "listen-peer-urls": peer,
        "initial-advertise-peer-urls": peer,
        "initial-cluster": f"default={peer}",
    }
    command = [program, *(f"--{name}={value}" for name, value in options.items())]
    with serving(command, environment, port=port, log=log):
        yield f"{LOOPBACK}:{port}"


def _patroni_folder() -> Path:
    return place_of_servers() / f"patroni-{PATRONI}-{sys.implementation.cache_tag}"


def _patroni_command(program: str) -> list[str]:
    # The server's account may be unable to enter the virtual environment.
    folder, python = _patroni_folder(), os.path.realpath(sys.executable)
    return ["env", f"PYTHONPATH={folder}", python, str(folder / "bin" / program)]


def _fetch_patroni() -> None:
    if not (folder := _patroni_folder()).exists():
        # Renamed when it is complete, because the download may be interrupted.
        shutil.rmtree(new := folder.with_name(f"{folder.name}.new"), ignore_errors=True)
        pip = [sys.executable, "-m", "pip", "--disable-pip-version-check", "install", "--quiet"]
        wanted = f"patroni[etcd3,psycopg3]=={PATRONI}"
        subprocess.run([*pip, f"--target={new}", wanted], check=True, umask=0o022)
        new.rename(folder)
    if (done := run_as_server([*_patroni_command("patroni"), "--version"])).returncode != 0:
        raise ProgramError(f"Patroni does not run under the server's account:\n{done.stdout}")
