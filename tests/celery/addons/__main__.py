"""Test Celery's add-ons with its own worker on our transport. Arguments go to pytest.

The add-ons get a virtual environment of their own, because they limit the versions of other
packages. The tests need redis-server, for the add-ons that store things there, and Chromium.
"""

from __future__ import annotations

import os
import signal
import subprocess
import sys
import tempfile
import venv
from pathlib import Path

import django

HERE = Path(__file__).parent
ROOT = HERE.parents[2]


def install() -> Path:
    """Return the Python that has the add-ons, after installing them if their list has changed."""
    home, wanted = ROOT / ".postgres" / "celery-addons", HERE / "requirements.txt"
    python, installed = home / "bin" / "python", home / wanted.name
    if not installed.exists() or installed.read_text() != wanted.read_text():
        venv.create(home, clear=True, with_pip=True)
        pip = [python, "-m", "pip", "install", "--quiet", "--no-compile"]
        subprocess.run([*pip, "--requirement", wanted, "--editable", ROOT], check=True)
        installed.write_text(wanted.read_text())
    return python


def main() -> int:
    """Start the servers, and run the tests."""
    # Stop the servers too.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    os.environ["DJANGO_SETTINGS_MODULE"] = "tests.settings"
    django.setup()
    from tests.outbox.brokers import redis_in
    from tools.postgres import PostgresServer

    python = install()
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
        pytest = [python, "-m", "pytest", "-c", os.devnull, "--rootdir=.", "--noconftest", "-v"]
        redis.start()
        try:
            command = [*pytest, HERE / "scenarios.py", *sys.argv[1:]]
            return subprocess.run(command, cwd=ROOT, env=environment, check=False).returncode
        finally:
            redis.kill()


if __name__ == "__main__":
    sys.exit(main())
