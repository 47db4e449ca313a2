"""Django settings of the other queues; ``BENCHMARK_PEER`` selects one."""

from __future__ import annotations

import logging
import os
from urllib.parse import urlsplit

# Every queue logs at WARNING. LOGGING is not enough: a worker command may set its own level.
logging.disable(logging.INFO)

peer = os.environ["BENCHMARK_PEER"].partition(",")[0]
parts = urlsplit(os.environ["DATABASE_URL"])

SECRET_KEY = "for-benchmarks-only"  # noqa: S105
USE_TZ = True
DATABASES = {
    "default": {
        "ENGINE": "django.db.backends.postgresql",
        "NAME": parts.path.lstrip("/"),
        "USER": parts.username or "",
        "PASSWORD": parts.password or "",
        "HOST": parts.hostname or "",
        "PORT": parts.port or "",
        "CONN_MAX_AGE": None,
    }
}
DEFAULT_AUTO_FIELD = "django.db.models.BigAutoField"

if peer == "django-tasks-db":
    INSTALLED_APPS = ["django_tasks_db"]
    TASKS = {"default": {"BACKEND": "django_tasks_db.DatabaseBackend"}}
