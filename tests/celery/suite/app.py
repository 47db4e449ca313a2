"""The worker's app, configured as the suite's conftest configures the app of the tests."""

from __future__ import annotations

import os

from celery.app.backends import BACKEND_ALIASES
from celery.contrib.testing.app import TestApp
from kombu.transport import TRANSPORT_ALIASES
from t.integration.tasks import ClassBasedAutoRetryTask

# The suite takes only a URL.
TRANSPORT_ALIASES["pgjobs"] = "django_pgjobs.celery:Transport"
# About 80 tests are skipped unless the name of the backend begins with "redis".
BACKEND_ALIASES["redis-stand-in"] = "django_pgjobs.celery:ResultBackend"

app = TestApp(
    config={
        "broker_url": os.environ["TEST_BROKER"],
        "result_backend": os.environ["TEST_BACKEND"],
        "result_extended": True,
        "task_create_missing_queues": False,
        "worker_pool": os.environ["SUITE_POOL"],
    }
)
app.register_task(ClassBasedAutoRetryTask)
