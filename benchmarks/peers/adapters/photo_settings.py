"""Settings of the site in ``memory``, which differs only in its queue."""

from __future__ import annotations

import os

from . import django_settings as common

SECRET_KEY = common.SECRET_KEY
USE_TZ = True
DATABASES = common.DATABASES
JOBS = f"{__package__}.photo_jobs"

if common.peer == "django-pgjobs":
    INSTALLED_APPS = ["django_pgjobs"]
    PGJOBS = {"JOB_MODULES": [JOBS]}
elif common.peer == "procrastinate":
    INSTALLED_APPS = ["procrastinate.contrib.django"]
    PROCRASTINATE_IMPORT_PATHS = [JOBS]
else:
    INSTALLED_APPS = common.INSTALLED_APPS
    TASKS = common.TASKS

# A real limit needs privileges, so the worker is only told that the machine has this much memory.
if "BENCHMARK_MEGABYTES" in os.environ:
    _sysconf = os.sysconf
    _pages = int(os.environ["BENCHMARK_MEGABYTES"]) * 2**20 // _sysconf("SC_PAGE_SIZE")
    os.sysconf = lambda name: _pages if name == "SC_PHYS_PAGES" else _sysconf(name)
