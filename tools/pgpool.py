"""A private Pgpool-II with its default failover settings, for tests."""

from __future__ import annotations

import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Final
from urllib.parse import urlsplit

from tools.debian import find_program, serving
from tools.machine import LOOPBACK, free_port

#: Pgpool-II and those of its libraries that a small Debian 12 may lack.
PACKAGES: Final = ("pgpool2", "libpgpool2", "libmemcached11", "libhashkit2", "libpq5")


@dataclass(frozen=True)
class Pgpool:
    """A running Pgpool-II. ``url`` leads through it to the primary's database."""

    url: str
    log: Path


def find_pgpool() -> tuple[str, dict[str, str]]:
    """Return the program and the environment it runs in. See ``find_program``."""
    return find_program("pgpool", PACKAGES)


@contextmanager
def running_pgpool(primary: str, *standbys: str, **settings: object) -> Iterator[Pgpool]:
    """Run Pgpool-II in front of the servers with these URLs. The standbys get all reads."""
    server, port = urlsplit(primary), free_port()
    with tempfile.TemporaryDirectory(prefix="pgjobs-") as directory:
        folder = Path(directory)
        values: dict[str, object] = {
            "backend_clustering_mode": "streaming_replication",
            "listen_addresses": LOOPBACK,
            "port": port,
            "pcp_listen_addresses": LOOPBACK,
            "pcp_port": free_port(),
            "pid_file_name": folder / "pid",
            "sr_check_user": server.username,
            "num_init_children": 16,
            # The first is the name of the second before version 4.4.
            "socket_dir": folder,
            "unix_socket_directories": folder,
            "pcp_socket_dir": folder,
            "logdir": folder,
        }
        for number, backend in enumerate(map(urlsplit, (primary, *standbys))):
            values[f"backend_hostname{number}"] = backend.hostname
            values[f"backend_port{number}"] = backend.port
            values[f"backend_weight{number}"] = int(number > 0 or not standbys)
        lines = (f"{key} = '{value}'\n" for key, value in (values | settings).items())
        (folder / "pgpool.conf").write_text("".join(lines))
        (folder / "pool_passwd").write_text(f"{server.username}:TEXT{server.password or ''}\n")
        (folder / "pcp.conf").touch()
        program, environment = find_pgpool()
        command = [program, "-n", "-f", f"{folder}/pgpool.conf", "-F", f"{folder}/pcp.conf"]
        # After SIGTERM, it would wait for its clients.
        with serving(command, environment, port=port, log=folder / "log", stop="INT"):
            address = f"{server.username}:{server.password}@{LOOPBACK}:{port}"
            yield Pgpool(server._replace(netloc=address).geturl(), folder / "log")
