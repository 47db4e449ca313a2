"""The shop's WSGI application. With ``SHOP_EMBEDDED_WORKER=on``, it also runs the jobs."""

from __future__ import annotations

import os

from django.conf import settings
from django.core.wsgi import get_wsgi_application

from django_pgjobs.embedded import run_worker_here

os.environ.setdefault("DJANGO_SETTINGS_MODULE", "example_project.settings")
application = get_wsgi_application()

if settings.SHOP_EMBEDDED_WORKER:
    run_worker_here()
