"""A control command that chooses which greenlet a worker's SIGQUIT interrupts."""

from __future__ import annotations

import signal
import sys
from functools import partial

from celery.worker.control import control_command


@control_command()
def quit_in(state, place):
    if place == "greenlet":
        schedule = state.consumer.pool.spawn_n
    elif "celery.concurrency.gevent" in sys.modules:
        schedule = sys.modules["gevent"].get_hub().loop.run_callback
    else:
        schedule = partial(sys.modules["eventlet.hubs"].get_hub().schedule_call_global, 0)
    schedule(signal.raise_signal, signal.SIGQUIT)
