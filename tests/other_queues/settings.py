"""The tests' project with the old queues installed, for ``make integration NAME=other-queues``."""

from __future__ import annotations

import os
from tempfile import gettempdir

from tests.settings import *  # noqa: F403
from tests.settings import INSTALLED_APPS

INSTALLED_APPS = [*INSTALLED_APPS, "django_q", "django_rq", "huey.contrib.djhuey", __package__]

# The workers that a test starts inherit the variable.
REDIS_SOCKET = os.environ.setdefault(
    "PGJOBS_TEST_REDIS_SOCKET", f"{gettempdir()}/pgjobs-redis-{os.getpid()}.sock"
)
REDIS_URL = f"unix://{REDIS_SOCKET}"

Q_CLUSTER = {"orm": "default", "workers": 1, "timeout": 600, "retry": 100_000, "poll": 0.001}
RQ_QUEUES = {name: {"URL": REDIS_URL} for name in ("high", "low")}
HUEY = {"name": "shop", "url": REDIS_URL}
