"""Free ports and running processes of this machine."""

from __future__ import annotations

import random
import socket
import subprocess
from pathlib import Path
from typing import Final

LOOPBACK: Final = "127.0.0.1"

# Below the range from which the kernel takes the local ports of outgoing connections. Clients
# that reconnect while a server is down would otherwise take its port, or even connect to
# themselves.
PORTS: Final = range(15000, 32000)


def is_free(port: int) -> bool:
    """Return whether a server could listen on a port of loopback.

    Args:
        port: its number.
    """
    with socket.socket() as probe:
        # Set this as servers do, so that lingering connections don't keep the port in use.
        probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        try:
            probe.bind((LOOPBACK, port))
        except OSError:
            return False
        return True


def accepts_connections(port: int) -> bool:
    """Return whether a server listens on a port of loopback, by connecting to it.

    Args:
        port: its number.
    """
    with socket.socket() as probe:
        return probe.connect_ex((LOOPBACK, port)) == 0


def free_port() -> int:
    """Return a port of loopback that nothing listens on, chosen at random.

    Raises:
        OSError: no free port was found.
    """
    for port in random.sample(PORTS, 100):
        if is_free(port):
            return port
    raise OSError(f"Of 100 ports between {PORTS[0]} and {PORTS[-1]} none is free.")


def command_line(pid: int) -> str:
    """Return the command line of a process, or an empty one if the process is not running.

    Args:
        pid: the process ID.
    """
    if Path("/proc/self").exists():
        try:
            return Path(f"/proc/{pid}/cmdline").read_text().rstrip("\0").replace("\0", " ")
        except OSError:
            return ""
    command = ["ps", "-o", "command=", "-p", str(pid)]
    return subprocess.run(command, capture_output=True, text=True, check=False).stdout.strip()
