"""Play the scenarios of effects.py on Redis and on our transport, and print the differences."""

from __future__ import annotations

from contextlib import ExitStack, redirect_stdout
from io import StringIO
from itertools import product

import psycopg

from tests.combinations.run import own_server
from tests.fixtures.workers import running_processes
from tests.outbox.brokers import redis_in

from .effects import OURS, SCENARIOS, Shop


def compare_effects(names, folder, code):
    """Return whether both brokers have had the expected effects, with the package in ``code``."""
    is_clean = True
    for name, backend, broker in product(names, [None, "django-db"], ["Redis", "pgjobs"]):
        home = folder / f"{name}-{backend}-{broker}"
        home.mkdir()
        expected, seen = _play(SCENARIOS[name], broker, backend, home, code)
        print(f"{name}, result backend {backend}, on {broker}: {seen.total()} effects", flush=True)
        for fault, effects in (("LOST", expected - seen), ("EXTRA", seen - expected)):
            for effect, count in sorted(effects.items()):
                print(f"    {fault}: {effect} ({count})")
        is_clean &= seen == expected
    return is_clean


def _play(scenario, broker, backend, folder, code):
    with ExitStack() as stack:
        url = OURS
        if broker == "Redis":
            redis = redis_in(folder)
            redis.start()
            stack.callback(redis.kill)
            url = redis.url
        database = stack.enter_context(own_server()).url()
        connection = stack.enter_context(psycopg.connect(database, autocommit=True))
        # The logs stay in the folder.
        stack.enter_context(redirect_stdout(StringIO()))
        processes = stack.enter_context(running_processes(folder, database, connection))
        processes.code = code
        shop = Shop(processes, url, backend)
        shop.run("django", "migrate")
        expected = scenario(shop)
        return expected, shop.settle(expected)
