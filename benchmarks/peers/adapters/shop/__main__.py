"""Adapter of every queue in ``rivals``. ``load COUNT`` prints the milliseconds per enqueue."""

from __future__ import annotations

import os
import sys
from time import perf_counter

import django
from django.core.management import call_command


def _load(count: int) -> float:
    from .models import Order  # noqa: PLC0415
    from .tasks import enqueue  # noqa: PLC0415

    first, *others = Order.objects.bulk_create(Order() for _ in range(count))
    # The first one connects.
    enqueue(order_id=first.pk)
    began = perf_counter()
    for order in others:
        enqueue(order_id=order.pk)
    return 1000 * (perf_counter() - began) / len(others)


if __name__ == "__main__":
    os.environ["DJANGO_SETTINGS_MODULE"] = f"{__package__}.settings"
    match sys.argv[1:]:
        case ["setup"]:
            django.setup()
            call_command("migrate", run_syncdb=True, verbosity=0)
        case ["load", count]:
            django.setup()
            print(_load(int(count)))
        case ["work", *command]:
            os.execv(sys.executable, [sys.executable, "-m", *command])  # noqa: S606
