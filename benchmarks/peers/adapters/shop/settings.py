"""Settings of the site, which differs only in its queue."""

from __future__ import annotations

import logging
import os

from .. import django_settings as common

# Each queue keeps its default log.
logging.disable(logging.NOTSET)

_IS_TUNED = os.environ["BENCHMARK_CASE"] == "tuned"
_REDIS = os.environ["BENCHMARK_BROKER"]

SECRET_KEY = common.SECRET_KEY
DEFAULT_AUTO_FIELD = common.DEFAULT_AUTO_FIELD
DATABASES = {"default": {**common.DATABASES["default"], "CONN_MAX_AGE": 600 if _IS_TUNED else 0}}
INSTALLED_APPS = [__package__]

match common.peer:
    case "django-pgjobs":
        INSTALLED_APPS += ["django_pgjobs"]
    case "celery":
        CELERY_BROKER_URL = _REDIS
        if _IS_TUNED:
            CELERY_DB_REUSE_MAX = 1_000_000
    case "dramatiq":
        INSTALLED_APPS += ["django_dramatiq"]
        DRAMATIQ_BROKER = {
            "BROKER": "dramatiq.brokers.redis.RedisBroker",
            "OPTIONS": {"url": _REDIS},
            # Without AdminMiddleware, which would write each job to the database.
            "MIDDLEWARE": [
                "dramatiq.middleware.AgeLimit",
                "dramatiq.middleware.TimeLimit",
                "dramatiq.middleware.Callbacks",
                "dramatiq.middleware.Retries",
                "django_dramatiq.middleware.DbConnectionsMiddleware",
            ],
        }
    case "huey":
        INSTALLED_APPS += ["huey.contrib.djhuey"]
        HUEY = {"url": _REDIS}
    case "rq":
        INSTALLED_APPS += ["django_rq"]
        RQ_QUEUES = {"default": {"URL": _REDIS}}
    case "procrastinate":
        INSTALLED_APPS += ["procrastinate.contrib.django"]
    case "django-tasks-db":
        INSTALLED_APPS += common.INSTALLED_APPS
        TASKS = common.TASKS
    case "django-ox":
        INSTALLED_APPS += ["django_ox"]
        TASKS = {"default": {"BACKEND": "django_ox.backend.OxBackend"}}
