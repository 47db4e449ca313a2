"""Settings of the ordinary site: the defaults, and a connection for each request."""

from __future__ import annotations

from .. import settings as common

SECRET_KEY = common.SECRET_KEY
LOGGING = common.LOGGING
USE_TZ = True
ALLOWED_HOSTS = ["testserver"]
DATABASES = {"default": {**common.DATABASES["default"], "CONN_MAX_AGE": 0}}
INSTALLED_APPS = [
    "django.contrib.contenttypes",
    "django.contrib.auth",
    "django.contrib.sessions",
    "django_pgjobs",
]
BENCHMARK_WEB = "benchmarks.ordinary.web.Web"
ROOT_URLCONF = "benchmarks.ordinary.urls"
TEMPLATES = [{"BACKEND": "django.template.backends.django.DjangoTemplates", "APP_DIRS": True}]

PGJOBS = {**common.PGJOBS, "JOB_MODULES": ["benchmarks.ordinary.jobs"]}
if common.env.bool("BENCHMARK_PROCESS_JOB", default=True):
    PGJOBS["JOB_MODULES"].append("benchmarks.ordinary.process_jobs")
