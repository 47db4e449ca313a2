"""Settings of the project that the benchmarks measure."""

from __future__ import annotations

import environ

env = environ.Env()

SECRET_KEY = "for-benchmarks-only"  # noqa: S105
DEBUG = False
USE_TZ = True
DATABASES = {
    # The default is for tools that read settings and never connect.
    "default": env.db_url("DATABASE_URL", default="postgres://postgres@127.0.0.1:5432/pgjobs"),
}
# As in production: a web process keeps its connection.
DATABASES["default"]["CONN_MAX_AGE"] = env.json("BENCHMARK_CONN_MAX_AGE", default=None)
DEFAULT_AUTO_FIELD = "django.db.models.BigAutoField"
INSTALLED_APPS = ["django_pgjobs", "benchmarks"]

PGJOBS = env.json("BENCHMARK_PGJOBS", default={})

# Like the other queues, don't log each job. The benchmark `tuning` measures what that costs.
LOGGING = {
    "version": 1,
    "loggers": {"django_pgjobs": {"level": env("BENCHMARK_LOG_LEVEL", default="WARNING")}},
}
