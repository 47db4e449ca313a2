"""Play the scenarios of effects.py on Redis and on our transport, and print the differences."""

from __future__ import annotations

from contextlib import ExitStack, contextmanager, redirect_stdout
from io import StringIO
from itertools import product

import psycopg

from tests.fixtures.workers import running_processes
from tests.outbox.brokers import redis_in
from tests.rig.site import own_server

from .effects import OURS, SCENARIOS, Shop


def compare_effects(names, folder, code):
    """Return whether both brokers have had the expected effects, with the package in ``code``."""
    with own_server() as server:
        with _open_shop(server.url(), folder / "migrate", code, "pgjobs", "django-db") as shop:
            shop.run("django", "migrate")
        verdicts = []
        for name, backend, broker in product(names, [None, "django-db"], ["Redis", "pgjobs"]):
            home = folder / f"{name}-{backend}-{broker}"
            with _open_shop(server.url(), home, code, broker, backend) as shop:
                shop.processes.connection.execute("DELETE FROM jobs_active")
                expected = SCENARIOS[name](shop)
                seen = shop.settle(expected)
            _print_effects(f"{name}, result backend {backend}, on {broker}", expected, seen)
            verdicts.append(seen == expected)
    return all(verdicts)


def _print_effects(title, expected, seen):
    print(f"{title}: {seen.total()} effects", flush=True)
    for fault, effects in (("LOST", expected - seen), ("EXTRA", seen - expected)):
        for effect, count in sorted(effects.items()):
            print(f"    {fault}: {effect} ({count})", flush=True)


@contextmanager
def _open_shop(database, folder, code, broker, backend):
    folder.mkdir()
    with ExitStack() as stack:
        url = OURS
        if broker == "Redis":
            redis = redis_in(folder)
            redis.start()
            stack.callback(redis.kill)
            url = redis.url
        connection = stack.enter_context(psycopg.connect(database, autocommit=True))
        # The logs stay in the folder.
        stack.enter_context(redirect_stdout(StringIO()))
        processes = stack.enter_context(running_processes(folder, database, connection))
        processes.code = code
        yield Shop(processes, url, backend)
