"""A web process that runs the waiting jobs before it has served any page."""

from __future__ import annotations

from django.core.wsgi import get_wsgi_application

application = get_wsgi_application()

# ruff: noqa: E402 - these need the app registry
from django_pgjobs.embedded import run_worker_here, start_worker
from django_pgjobs.models import ActiveJob
from tests.fixtures.workers import wait_until
from tests.tour.everyday.jobs import QUEUE

run_worker_here(queues={QUEUE: 1}, maintains=False)
start_worker()
wait_until(lambda: not ActiveJob.objects.filter(queue_name=QUEUE).exists(), "all jobs have run")
