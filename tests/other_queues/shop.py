"""A shop that runs the page's code on one queue, under a frozen clock."""

from __future__ import annotations

import sys
from contextlib import ExitStack
from datetime import UTC, datetime, timedelta
from types import ModuleType

import pytest
import time_machine

from django_pgjobs import enqueue_batch, job
from django_pgjobs.conf import get_settings
from django_pgjobs.definitions.registry import registry
from django_pgjobs.definitions.schedules.slots import Defaults
from django_pgjobs.maintenance.cron.scheduler import Scheduler
from django_pgjobs.models import CronSchedule
from django_pgjobs.operations.schedules.declared_schedules import synchronize
from django_pgjobs.testing import run_jobs
from django_pgjobs.testing.session import CallersSession

#: A midnight in the future, so that the servers' clocks make nothing due or expired.
START = datetime.now(UTC).replace(hour=0, minute=0, second=0, microsecond=0) + timedelta(days=2)

CHARGE = """
{decorator}
def charge(order_id=7):
    return shop.handle("charge", order_id)
"""
TASKS = """
{charge}

{default}
def ship(order_id):
    shop.handle("ship", order_id)

{default}
def notify(order_id):
    shop.handle("notify", order_id)
"""


class Shop:
    """The tasks ``charge``, ``ship`` and ``notify``, and the record of their calls."""

    #: The decorator of a task for which a row shows none, and a call for a row that shows none.
    decorator = ""
    call = ""

    def __init__(self, stack: ExitStack) -> None:
        self.stack = stack
        self.patch = stack.enter_context(pytest.MonkeyPatch.context())
        self.clock = stack.enter_context(time_machine.travel(START, tick=False))
        #: The name of each task that was called, and the seconds since the start.
        self.calls: list[tuple[str, float]] = []
        self.is_bank_down = False
        self.package = self.add_module("shop")
        self.package.__path__ = []
        self.names = {"shop": self, "timedelta": timedelta, "when": START + timedelta(minutes=1)}

    def add_module(self, name: str) -> ModuleType:
        module = ModuleType(name)
        module.__package__ = "shop"
        self.patch.setitem(sys.modules, name, module)
        return module

    def load(self, name: str, source: str, **names: object) -> ModuleType:
        """Import the source as a module of the package ``shop``."""
        module = self.add_module(f"shop.{name}")
        vars(module).update(self.names | names)
        exec(source, vars(module))  # noqa: S102 - our own page
        setattr(self.package, name, module)
        return module

    def handle(self, name: str, order_id: int) -> int:
        self.calls.append((name, (datetime.now(UTC) - START).total_seconds()))
        if name == "charge" and self.is_bank_down:
            raise ConnectionError("The bank is down.")
        return order_id

    def declare(self, pieces: list[str], charge: str = CHARGE) -> None:
        """Declare the tasks, with the decorator of a cell. Its call is kept for ``enqueue``."""
        decorator = next((one for one in pieces if one.startswith("@")), self.decorator)
        self.call = next((one for one in pieces if not one.startswith("@")), self.call)
        source = TASKS.format(charge=charge.format(decorator=decorator), default=self.decorator)
        self.tasks = self.load("tasks", source)

    def enqueue(self) -> object:
        return eval(self.call, vars(self.tasks))  # noqa: S307 - our own page

    def work(self) -> None:
        """Run all that is due."""
        raise NotImplementedError

    def work_for(self, steps: int, seconds: float) -> None:
        """Work now, and after each of these steps of the clock."""
        self.work()
        for _ in range(steps):
            self.clock.shift(seconds)
            self.work()


class PgJobs(Shop):
    decorator = "@job"
    call = "charge.enqueue(7)"

    def __init__(self, stack: ExitStack) -> None:
        super().__init__(stack)
        self.names |= {"job": job, "enqueue_batch": enqueue_batch}

    def declare(self, pieces: list[str], charge: str = CHARGE) -> None:
        super().declare(pieces, charge)
        if "cron=" in pieces[0]:
            synchronize(registry)
            CronSchedule.objects.exclude(job_name="shop.tasks.charge").delete()
            start_schedules()

    def work(self) -> None:
        run_our_queue()


def start_schedules() -> None:
    """Let our schedules begin at the frozen time instead of the server's."""
    CronSchedule.objects.update(active_since=START, next_run_at=START)


def run_our_queue() -> None:
    settings = get_settings()
    defaults = Defaults(queue=settings.default_queue, max_attempts=settings.default_max_attempts)
    scheduler = Scheduler(registry=registry, defaults=defaults, listen=False)
    connection = CallersSession(settings.database).connection
    scheduler.run_once(connection, batch_size=100, now=datetime.now(UTC))
    run_jobs(raise_errors=False)
