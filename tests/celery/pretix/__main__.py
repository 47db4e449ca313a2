"""Run pretix with ``celery worker`` on our transport, directly and then behind PgBouncer.

Only its settings are changed. The first run installs it from PyPI into a virtual environment that
later runs reuse. Arguments go to pytest.
"""

from __future__ import annotations

import os
import signal
import subprocess
import sys
import tempfile
from pathlib import Path

import psycopg

from tests.celery.environments import ROOT, install, run_scenarios
from tools.pgbouncer import PgBouncer
from tools.postgres import PostgresServer

HERE = Path(__file__).parent


def environment_for(url: str, folder: Path) -> dict[str, str]:
    """Return the variables of a site, without any configuration of a pretix on this machine."""
    return {
        **{name: value for name, value in os.environ.items() if "PRETIX_" not in name},
        "PRETIX_CONFIG_FILE": os.devnull,
        "DJANGO_SETTINGS_MODULE": f"{__package__}.settings",
        "DATABASE_URL": url,
        "DATA_DIR": str(folder),
    }


def main() -> int:
    """Start the servers, and run the tests on two copies of a new database."""
    # Stop the servers too.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    python = install(HERE)
    with (
        PostgresServer.ephemeral(settings={"fsync": False}) as server,
        PgBouncer(server.url()).running() as pooler,
        psycopg.connect(server.url(), autocommit=True) as connection,
        tempfile.TemporaryDirectory() as folder,
    ):
        direct = environment_for(server.url("direct"), Path(folder, "direct"))
        pooled = environment_for(pooler.url("pooled"), Path(folder, "pooled"))
        # Django needs this in transaction mode, with any broker.
        pooled["PRETIX_DATABASE_DISABLE_SERVER_SIDE_CURSORS"] = "on"
        connection.execute("CREATE DATABASE direct")
        migrate = [python, "-m", "pretix", "migrate", "--run-syncdb", "--verbosity=0"]
        subprocess.run(migrate, cwd=ROOT, env=direct, check=True)
        connection.execute("CREATE DATABASE pooled TEMPLATE direct")
        return run_scenarios(python, HERE, direct) or run_scenarios(python, HERE, pooled)


if __name__ == "__main__":
    sys.exit(main())
