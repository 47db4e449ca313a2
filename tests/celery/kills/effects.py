"""Play mishaps on ``celery worker``, and count the effects that the shop's customers would see."""

from __future__ import annotations

import json
import signal
from collections import Counter
from contextlib import suppress
from threading import Event

import redis

from tests.rig.processes import PATIENCE, wait_until

SHOP = f"{__package__}.shop"
OURS = "pgjobs://"

#: Seconds between the end of some tasks and the SIGKILL that ends a deploy's grace period.
_GRACE = 3

#: Seconds after which an effect that Redis has had counts as lost. On a server that has just
#: started, a new maintenance leader first extends every lease by the shop's LEASE_DURATION.
_LOST_AFTER = 100


class Shop:
    """The shop's processes on one broker."""

    def __init__(self, processes, broker, backend=None):
        self.processes = processes
        self.broker = broker
        self.backend = backend
        self._conf = {"result_backend": backend, "worker_lost_wait": 0.1}
        for name in ("effects", "ends"):
            (processes.folder / name).touch()
        processes.environment |= {
            "CELERY_BROKER_URL": broker,
            "DJANGO_SETTINGS_MODULE": f"{SHOP}_settings",
            "PYTHONDONTWRITEBYTECODE": "",
            "SHOP_CONF": json.dumps(self._conf),
            "SHOP_FOLDER": str(processes.folder),
        }

    def run(self, module, *arguments):
        process = self.processes.start(*arguments, module=module)
        assert process.wait(5 * PATIENCE) == 0, process.output()

    def start_worker(self, children, **conf):
        self.processes.environment["SHOP_CONF"] = json.dumps(self._conf | conf)
        options = f"--concurrency={children}", "--without-mingle", "--loglevel=INFO"
        self.worker = self.processes.start("-A", SHOP, "worker", *options, module="celery")

    def order(self, *ways):
        """Place orders, and wait until each is charged."""
        self.run(SHOP, *ways)
        charges = Counter(f"{way} charged" for way in ways)
        wait_until(lambda: self.effects() >= charges, "all are charged", patience=5 * PATIENCE)

    def finish_tasks_after(self, line, count):
        """Let the gated tasks end once the worker has logged a line."""
        wait_until(lambda: line in self.worker.output(), line)
        # Celery leaves its event loop a moment later.
        Event().wait(1)
        (self.processes.folder / "gate").touch()
        ends = self.processes.folder / "ends"
        wait_until(lambda: ends.stat().st_size >= count, "the tasks end")

    def replace_worker(self):
        """Kill the worker, whose children die with it, and start another after its leases."""
        self.worker.kill()
        self._expire_leases()
        self.start_worker(2)

    def _expire_leases(self):
        if self.broker == OURS:
            self.processes.connection.execute(
                "UPDATE jobs_active SET lease_expires = now() WHERE status = 'running'"
            )
            return
        # What the worker had prefetched comes back only after the visibility timeout.
        with redis.Redis.from_url(self.broker) as client:
            for tag in client.zrange("unacked_index", 0, -1):
                client.zadd("unacked_index", {tag: 1})

    def effects(self):
        return Counter((self.processes.folder / "effects").read_text().split("\n")[:-1])

    def settle(self, expected):
        """Return the effects once the ``expected`` ones are there and no task is left."""

        def has_settled():
            return self.effects() >= expected and self._is_broker_empty()

        # The caller reports what is missing or keeps repeating.
        with suppress(AssertionError):
            wait_until(has_settled, "the shop settles", patience=_LOST_AFTER)
        if self.broker != OURS:
            # Redis no longer has the tasks that are still running.
            Event().wait(1)
        return self.effects()

    def _is_broker_empty(self):
        if self.broker == OURS:
            return not self.processes.value("SELECT count(*) FROM jobs_active")
        with redis.Redis.from_url(self.broker) as client:
            return not client.exists("celery", "unacked")


def effects_of(times=1, **ways):
    return Counter([f"{way} {one}" for way, text in ways.items() for one in text.split()] * times)


def refunds_of_lost(shop, count):
    """Redis forgets a lost worker's tasks, and ours fail."""
    return effects_of(count if shop.broker == OURS else 0, endless="refunded")


def serve(shop, **ways):
    shop.start_worker(2)
    shop.order(*ways)
    return effects_of(**ways)


# Each scenario returns the effects that Celery's rules call for. Redis must have them too.


def errors(shop):
    errbacks = Counter()
    if shop.backend:
        # It can't store the retry on the lost session, which Celery reports as a failure.
        errbacks += effects_of(cut_off_retrying="refunded")
    if shop.broker != OURS:
        # There, the main process reports the handler's error a second time.
        errbacks += effects_of(unreported_retry="refunded")
    return errbacks + serve(
        shop,
        plain="charged shipped",
        mistyped="charged refunded",
        retrying="charged retried shipped",
        cut_off="charged refunded",
        cut_off_retrying="charged retried shipped",
        retrying_in_hook="charged refunded refunded retried shipped",
        unreported_retry="charged refunded retried shipped",
    )


def crashes(shop):
    return serve(
        shop, crashing="charged refunded", crashing_after_retry="charged refunded retried shipped"
    )


def lost_worker(shop):
    shop.start_worker(2)
    shop.order("endless", "hanging_after_retry")
    wait_until(lambda: shop.effects()["hanging_after_retry asked"], "it asks for its retry")
    # Celery acknowledges a task only after it has started.
    Event().wait(_GRACE)
    shop.replace_worker()
    expected = effects_of(endless="charged", hanging_after_retry="charged asked retried shipped")
    return expected + refunds_of_lost(shop, 1)


def _start_busy_worker(shop, **conf):
    shop.start_worker(18, **conf)
    shop.order(*["gated", "endless", "endless", "gated_retrying", "endless", "endless"] * 3)
    Event().wait(_GRACE)
    finished = effects_of(3, gated="charged shipped", gated_retrying="charged retried shipped")
    return finished + effects_of(12, endless="charged") + refunds_of_lost(shop, 12)


def deploy(shop):
    expected = _start_busy_worker(shop)
    shop.worker.send(signal.SIGTERM)
    shop.finish_tasks_after("Warm shutdown", 6)
    Event().wait(_GRACE)
    shop.replace_worker()
    return expected


def soft_shutdown(shop):
    expected = _start_busy_worker(shop, worker_soft_shutdown_timeout=2 * _GRACE)
    shop.worker.send(signal.SIGQUIT)
    shop.finish_tasks_after("Soft Shutdown", 6)
    shop.worker.wait()
    shop.replace_worker()
    return expected


SCENARIOS = {one.__name__: one for one in (errors, crashes, lost_worker, deploy, soft_shutdown)}
