"""Test Celery's add-ons with its own worker on our transport. Arguments go to pytest.

The add-ons get a virtual environment of their own, because they limit the versions of other
packages. The tests need redis-server, for the add-ons that store things there, and Chromium.
"""

from __future__ import annotations

import os
import signal
import sys
import tempfile
from pathlib import Path

import django

from tests.celery.environments import install, run_scenarios

HERE = Path(__file__).parent


def main() -> int:
    """Start the servers, and run the tests."""
    # Stop the servers too.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    os.environ["DJANGO_SETTINGS_MODULE"] = "tests.settings"
    django.setup()
    from tests.outbox.brokers import redis_in
    from tools.postgres import PostgresServer

    python = install(HERE)
    with (
        PostgresServer.ephemeral(settings={"fsync": False}) as server,
        tempfile.TemporaryDirectory() as folder,
    ):
        redis = redis_in(Path(folder))
        environment = {
            **os.environ,
            "DJANGO_SETTINGS_MODULE": f"{__package__}.settings",
            "DATABASE_URL": server.url(),
            "REDIS_URL": redis.url,
        }
        redis.start()
        try:
            return run_scenarios(python, HERE, environment)
        finally:
            redis.kill()


if __name__ == "__main__":
    sys.exit(main())
