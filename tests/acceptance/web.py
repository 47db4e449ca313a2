"""The entry point of web servers with an embedded worker."""

from __future__ import annotations

import logging

from django.core.asgi import get_asgi_application
from django.core.wsgi import get_wsgi_application

from django_pgjobs.embedded import run_worker_here

wsgi = get_wsgi_application()
asgi = get_asgi_application()
run_worker_here(concurrency=3, maintains=False)

# Our LOGGING has disabled the servers' loggers, from which the tests learn the port.
for name in ("gunicorn.error", "uvicorn.error"):
    logging.getLogger(name).disabled = False
