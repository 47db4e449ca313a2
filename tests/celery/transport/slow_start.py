"""Makes a worker that includes it wait for a file, just before it looks for its neighbors."""

from __future__ import annotations

import logging
import os

from .tasks import gated


def wait_for_gate(record):
    gated.run(os.environ["CELERY_TEST_GATE"])
    return True


logging.getLogger("celery.worker.consumer.mingle").addFilter(wait_for_gate)
