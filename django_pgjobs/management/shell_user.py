"""Shell user: the account that runs a command, for the audit log."""

from __future__ import annotations

import getpass
import socket

from ..administration.deputies import Deputy


def shell_user() -> Deputy:
    """Return the user of the system, who may do everything."""
    try:
        name = getpass.getuser()
    except (KeyError, OSError):
        # A container may run as a number without a name.
        name = "somebody"
    return Deputy(name=f"{name}@{socket.gethostname()}")
