"""A private PgBouncer in transaction mode, for tests.

PgBouncer refuses to run as root, so it switches to ``nobody`` after reading its files. Its
clients need the password of the server, as it does itself.
"""

from __future__ import annotations

import tempfile
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path
from typing import Final
from urllib.parse import urlsplit

from tools.debian import ProgramError, find_program, serving
from tools.machine import LOOPBACK, free_port
from tools.postgres_binaries import account, is_root

#: PgBouncer and those of its libraries that a small Debian may lack.
PACKAGES: Final = ("pgbouncer", "libc-ares2", "libevent-2.1-7")

DEFAULTS: Final[Mapping[str, str | int]] = {
    "pool_mode": "transaction",
    "auth_type": "scram-sha-256",
    "listen_addr": LOOPBACK,
    "unix_socket_dir": "",
    "max_client_conn": 500,
    "default_pool_size": 10,
    # Seconds until a client that waits for a server connection gets an error.
    "query_wait_timeout": 30,
}


PgBouncerError = ProgramError


class PgBouncer:
    """A pooler in front of one PostgreSQL server. Use it as a context manager.

    Args:
        url: the URL of any database on the server. All its databases are pooled.
        settings: lines of the configuration that differ from ``DEFAULTS``.
    """

    def __init__(self, url: str, *, settings: Mapping[str, str | int] | None = None) -> None:
        self._server = urlsplit(url)
        self._settings = {**DEFAULTS, **(settings or {})}
        self.port = free_port()

    def url(self, database: str) -> str:
        """Return the URL of a database through the pooler."""
        user = f"{self._server.username}:{self._server.password}"
        return self._server._replace(
            netloc=f"{user}@{LOOPBACK}:{self.port}", path=f"/{database}"
        ).geturl()

    @contextmanager
    def running(self) -> Iterator[PgBouncer]:
        """Run the pooler. It stops when the block exits or this process is killed.

        Raises:
            PgBouncerError: it does not start, with its log.
        """
        with tempfile.TemporaryDirectory(prefix="pgjobs-") as directory:
            log = Path(directory) / "log"
            configuration = Path(directory) / "pgbouncer.ini"
            users = Path(directory) / "users"
            users.write_text(f'"{self._server.username}" "{self._server.password or ""}"\n')
            configuration.write_text(self._configuration(users))
            program, environment = find_pgbouncer()
            with serving([program, str(configuration)], environment, port=self.port, log=log):
                yield self

    def _configuration(self, users: Path) -> str:
        server = self._server
        user = {"user": account().pw_name} if is_root() else {}
        settings = {**self._settings, **user, "listen_port": self.port, "auth_file": str(users)}
        return (
            "[databases]\n"
            f"* = host={server.hostname} port={server.port} user={server.username}\n"
            "[pgbouncer]\n" + "".join(f"{key} = {value}\n" for key, value in settings.items())
        )


def find_pgbouncer() -> tuple[str, dict[str, str]]:
    """Return the program and the environment it runs in. See ``find_program``."""
    return find_program("pgbouncer", PACKAGES)
