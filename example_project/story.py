"""The steps of the demo, in order. Import this module after ``django.setup()``."""

from __future__ import annotations

import time
from contextlib import ExitStack
from datetime import timedelta
from pathlib import Path
from subprocess import Popen
from typing import Final

from django.core.management import call_command
from django.db import connection
from django.utils import timezone

from django_pgjobs import JobStatus
from django_pgjobs.models import ActiveJob, CompletedJob, CronSchedule

from .browser import Browser
from .findings import Findings, collect
from .mail import MailCatcher
from .processes import command, wait_until, website
from .report import show
from .shop.catalog import load, make_price_list
from .shop.jobs import daily_report, export_orders
from .shop.models import Merchant
from .shopping import place_orders

ORDERS: Final = Path(__file__).parent / "data" / "orders.csv"

#: The merchant that requests an export.
EXPORTING: Final = "kaesewerk"

#: The size of the import.
ROWS: Final = 5_000

#: How long the jobs may take after the last order.
TIMEOUT_SECONDS: Final = 60


def play(catcher: MailCatcher, logs: Path) -> bool:
    """Run the demo and return whether all checks passed.

    Args:
        catcher: the mail server.
        logs: a directory for the processes' output, which is printed if something fails.
    """
    started = time.monotonic()
    _print_step("Create the tables, merchants and products")
    call_command("migrate", verbosity=0)
    load(ORDERS)
    try:
        findings = _run(catcher, logs)
    except OSError as error:
        # A timeout, a process that exited, or an HTTP error.
        print(f"\n{error}")
        _show_logs(logs)
        findings = collect(catcher, ORDERS)
    finally:
        connection.close()
    passed = show(findings, elapsed=time.monotonic() - started)
    if not passed:
        _show_logs(logs)
    return passed


def _run(catcher: MailCatcher, logs: Path) -> Findings:
    with ExitStack() as started:
        _print_step("Start the maintenance process, two workers and the web server")
        started.enter_context(command("pgjobs_maintain", log=logs / "maintenance"))
        worker = ("pgjobs_worker", "--queues", "default,email", "--concurrency", "8")
        started.enter_context(command(*worker, log=logs / "worker"))
        exporter = ("pgjobs_worker", "--queues", "exports", "--concurrency", "1")
        first = started.enter_context(command(*exporter, log=logs / "exporter"))
        site = started.enter_context(website(logs / "website"))

        _print_step("Request an export, and kill the worker while it is running the job")
        _export(site)
        _kill(first)
        started.enter_context(command(*exporter, log=logs / "exporter"))

        _print_step(f"Import {ROWS:,} products from a CSV, some of them without a price")
        _import(site)

        _print_step("Place the orders over HTTP")
        placed = place_orders(site, ORDERS)
        _make_report_due()

        _print_step("Wait for all jobs to finish")
        wait_until(_is_done, "all jobs to finish", seconds=TIMEOUT_SECONDS)
        return collect(catcher, ORDERS, answered=len(placed), page=Browser(site).get("/"))


def _export(site: str) -> None:
    merchant = Merchant.objects.get(slug=EXPORTING)
    Browser(site).post(f"/merchants/{merchant.slug}/export/start/", {})
    running = ActiveJob.objects.running().of_job(export_orders.name)
    wait_until(running.exists, "the export to start", seconds=30)


def _import(site: str) -> None:
    merchant, price_list = make_price_list(ROWS)
    Browser(site).upload(f"/merchants/{merchant.slug}/import/", "file", price_list)


def _kill(worker: Popen[bytes]) -> None:
    worker.kill()
    worker.wait()


def _make_report_due() -> None:
    """Pretend that the schedule has not run for three days. It catches up with a single run."""
    then = timezone.now() - timedelta(days=3)
    schedule = CronSchedule.objects.filter(job_name=daily_report.name)
    schedule.update(active_since=then, next_run_at=None)


def _is_done() -> bool:
    reported = CompletedJob.objects.of_job(daily_report.name)
    return reported.exists() and not ActiveJob.objects.exclude(status=JobStatus.BLOCKED).exists()


def _print_step(what: str) -> None:
    print(f"… {what}", flush=True)


def _show_logs(logs: Path) -> None:
    for log in sorted(logs.iterdir()):
        lines = log.read_text(errors="replace").splitlines()[-20:]
        print(f"\nLast lines of the {log.name} log:")
        print("\n".join(f"    {line}" for line in lines))
