"""Workflows of ten tasks, which write each run to the ledger. Run the module to send them."""

from __future__ import annotations

import os
import sys
from time import sleep

import django
from celery import Celery, chain, group

from tests import ledger

app = Celery("kills", set_as_current=False)
app.conf.update(
    broker_transport="django_pgjobs.celery:Transport",
    result_backend="django_pgjobs.celery:ResultBackend",
    task_acks_late=os.environ["KILLS_ACKS_LATE"] == "True",
    task_reject_on_worker_lost=True,
    worker_pool=os.environ["KILLS_POOL"],
)


@app.task(name="kills.add")
def add(given, workflow, step):
    """Add the number of the step to the previous result, or to the sum of a header's results."""
    # Some work, during which the worker may die.
    sleep(0.01)
    value = (sum(given) if isinstance(given, list) else given) + step
    ledger.write("run", run=[workflow, step, value], pids=[os.getpid(), os.getppid()])
    return value


if __name__ == "__main__":
    django.setup()
    app.set_default()
    for number in range(int(sys.argv[1])):
        steps = [add.s(number, step) for step in range(10)]
        chain(*steps[:2], group(steps[2:8]), *steps[8:]).delay(number)
