"""Tour the main features in a project with many other packages. Arguments go to pytest.

Run it with ``make integration NAME=tour``, which installs them. It needs redis-server and
memcached. To add GeoDjango, use a PostgreSQL that has PostGIS, and set ``GDAL_LIBRARY_PATH`` and
``GEOS_LIBRARY_PATH``.
"""

from __future__ import annotations

import getpass
import os
import signal
import subprocess
import sys
import tempfile
from pathlib import Path

from tests.tour.comparison import redis_server
from tools.postgres import PostgresServer
from tools.postgres_binaries import find_binaries


def main() -> int:
    """Start the servers, and run the scenarios."""
    # Stop the servers too.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    scenarios = Path(__file__).with_name("scenarios.py")
    pytest = [sys.executable, "-m", "pytest", "-c", os.devnull, "--rootdir=.", "--noconftest"]
    memcached_server = ["memcached", "--user", getpass.getuser(), "--unix-socket=memcached.sock"]
    with (
        PostgresServer.ephemeral(settings={"fsync": False}) as server,
        tempfile.TemporaryDirectory() as folder,
        redis_server(folder),
        subprocess.Popen(memcached_server, cwd=folder) as memcached,
    ):
        try:
            environment = {
                **os.environ,
                "DJANGO_SETTINGS_MODULE": f"{__package__}.settings",
                "DATABASE_URL": server.url("tour"),
                "PATH": os.pathsep.join([str(find_binaries()), os.environ["PATH"]]),
                "PYTHONPATH": os.pathsep.join([folder, os.getcwd()]),
                "TOUR_FOLDER": folder,
            }
            command = [*pytest, "-p", "no:django", scenarios, *sys.argv[1:]]
            return subprocess.run(command, env=environment, check=False).returncode
        finally:
            memcached.kill()


if __name__ == "__main__":
    sys.exit(main())
