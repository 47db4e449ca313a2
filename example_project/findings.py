"""Collect the demo's results from the database and the mail server, and check them."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass, field
from decimal import Decimal
from pathlib import Path

from django.conf import settings
from django.db.models import Count, DecimalField, F, Sum

from django_pgjobs.mail import send_email
from django_pgjobs.models import ActiveJob, CompletedJob, CronSchedule, JobAttempt
from django_pgjobs.states import JobStatus, Outcome

from .mail import MailCatcher
from .shop.carriers import SERVED
from .shop.catalog import read_lines
from .shop.jobs import (
    ask_for_review,
    book_shipment,
    count_sold,
    daily_report,
    export_orders,
    send_receipt,
)
from .shop.models import Export, ImportPart, Merchant, Order, OrderLine, Product

_REFUSED = "SMTPRecipientsRefused"


@dataclass(frozen=True, slots=True)
class Check:
    """Something that should be true after the demo. ``problem`` is empty if it is."""

    statement: str
    problem: str

    @property
    def passed(self) -> bool:
        """Whether the check found no problem."""
        return not self.problem


@dataclass(frozen=True, slots=True, kw_only=True)
class Findings:
    """The tables of the report."""

    merchants: list[tuple[object, ...]]
    mail: list[tuple[object, ...]]
    jobs: list[tuple[object, ...]]
    attempts: list[tuple[object, ...]]
    dead: list[tuple[object, ...]]
    schedules: list[tuple[object, ...]]
    checks: list[Check] = field(default_factory=list)


def collect(catcher: MailCatcher, orders: Path, *, answered: int = 0, page: str = "") -> Findings:
    """Read the results, and check them.

    Args:
        catcher: the mail server.
        orders: the CSV file of orders.
        answered: how many orders the website confirmed.
        page: the HTML of the website's order list.
    """
    receipts = Counter(str(m["X-Order"]) for m in catcher.messages if m["X-Order"])
    wanted = len({line["order"] for line in read_lines(orders)})
    return Findings(
        merchants=list(_merchants(receipts)),
        mail=list(_mail(catcher, receipts)),
        jobs=list(_jobs()),
        attempts=list(_attempts()),
        dead=list(_dead()),
        schedules=list(_schedules()),
        checks=[
            _check_orders(wanted, answered),
            _check_page(page),
            _check_receipts(receipts),
            _check_retries(catcher),
            _check_dead(),
            _check_import(catcher),
            _check_lost(),
            _check_delays(),
            _check_counts(),
            _check_schedule(catcher),
            _check_unfinished(),
        ],
    )


def _merchants(receipts: Counter[str]) -> Iterator[tuple[object, ...]]:
    for merchant in Merchant.objects.annotate(placed=Count("orders")).order_by("-placed"):
        lines = OrderLine.objects.filter(order__merchant=merchant)
        revenue = lines.aggregate(
            revenue=Sum(F("quantity") * F("unit_price"), output_field=DecimalField())
        )["revenue"]
        delivered = sum(receipts[str(order.pk)] for order in merchant.orders.all())
        yield (
            merchant.name,
            merchant.pk,
            merchant.placed,
            lines.count(),
            f"{revenue or Decimal(0):,.2f} €",
            delivered,
        )


def _mail(catcher: MailCatcher, receipts: Counter[str]) -> Iterator[tuple[object, ...]]:
    reviews = sum("review-" in str(m["Message-ID"]) for m in catcher.messages)
    yield "receipts delivered", receipts.total()
    yield "review requests", reviews
    summaries = sum("import-" in str(m["Message-ID"]) for m in catcher.messages)
    yield "import summaries", summaries
    yield "reports", len(catcher.messages) - receipts.total() - reviews - summaries
    yield "deliveries rejected (SMTP 451)", len(catcher.refused)


def _jobs() -> Iterator[tuple[object, ...]]:
    counts: Counter[tuple[str, str]] = Counter()
    for table in (ActiveJob, CompletedJob):
        found = table.objects.values_list("job_name", "status").annotate(count=Count("id"))
        counts.update({(name, status): count for name, status, count in found})
    finals = (JobStatus.COMPLETED, JobStatus.DEAD, JobStatus.CANCELLED)
    for name in sorted({name for name, _ in counts}):
        of_job = Counter({status: n for (job, status), n in counts.items() if job == name})
        finished = [of_job[status.value] for status in finals]
        yield _short(name), *finished, of_job.total() - sum(finished)


def _attempts() -> Iterator[tuple[object, ...]]:
    groups = JobAttempt.objects.values_list("job_name", "outcome", "error_class")
    for name, outcome, error, count in groups.annotate(count=Count("job_id")).order_by(
        "job_name", "outcome"
    ):
        yield _short(name), Outcome(outcome).label, (error or "").rpartition(".")[2], count


def _dead() -> Iterator[tuple[object, ...]]:
    for job in CompletedJob.objects.filter(status=JobStatus.DEAD).order_by("id"):
        yield job.id, _short(job.job_name), f"{job.attempt} of {job.max_attempts}", _reason(job)


def _schedules() -> Iterator[tuple[object, ...]]:
    for schedule in CronSchedule.objects.order_by("name"):
        runs = CompletedJob.objects.of_job(schedule.job_name).count()
        cron = f"{schedule.cron_expression} ({schedule.timezone})"
        last = f"{schedule.last_run_at:%d %b %H:%M} UTC" if schedule.last_run_at else "–"
        yield _short(schedule.name), cron, last, runs


def _check_orders(wanted: int, answered: int) -> Check:
    found = Order.objects.count()
    problem = f"{answered} were confirmed and {found} exist." * (not wanted == answered == found)
    return Check(f"All {wanted} orders in the CSV file were placed over HTTP", problem)


def _check_page(page: str) -> Check:
    problem = "" if 'class="state ' in page else "It shows none."
    return Check("The order list shows the status of each order's jobs", problem)


def _check_receipts(receipts: Counter[str]) -> Check:
    orders = [str(pk) for pk in Order.objects.values_list("pk", flat=True)]
    missing = [pk for pk in orders if receipts[pk] == 0]
    repeated = [pk for pk, count in receipts.items() if count > 1]
    problem = f"Missing: {_some(missing)}. " * bool(missing)
    problem += f"Duplicated: {_some(repeated)}." * bool(repeated)
    return Check(f"Exactly one receipt was delivered for each of {len(orders)} orders", problem)


def _check_retries(catcher: MailCatcher) -> Check:
    failed = JobAttempt.objects.filter(outcome=Outcome.FAILED, error_class__endswith=_REFUSED)
    mailing = CompletedJob.objects.filter(
        job_name__in=[send_receipt.name, send_email.name], status=JobStatus.COMPLETED
    )
    delivered = mailing.filter(id__in=failed.values("job_id"), attempt__gt=1).count()
    counts = (len(catcher.refused), failed.count(), delivered)
    problem = (
        "" if len(set(counts)) == 1 and counts[0] else "Rejected, failed, retried: %d, %d, %d."
    )
    return Check(
        f"All {len(catcher.refused)} emails that the mail server rejected were sent on a retry",
        problem and problem % counts,
    )


def _check_dead() -> Check:
    unserved = Order.objects.exclude(country__in=SERVED)
    expected = set(unserved.values_list("shipment_job", flat=True))
    dead = CompletedJob.objects.filter(status=JobStatus.DEAD)
    found = set(dead.of_job(book_shipment.name).values_list("id", flat=True))
    right = expected == found and len(found) == dead.count() and found
    problem = "" if right else f"Dead jobs: {_some(dead.values_list('id', flat=True))}."
    return Check("The only dead jobs are the shipments to countries without a carrier", problem)


def _check_import(catcher: MailCatcher) -> Check:
    products = Product.objects.filter(merchant__imports__isnull=False).count()
    errors = sum(map(len, ImportPart.objects.values_list("errors", flat=True)))
    mails = [m for m in catcher.messages if "import-" in str(m["Message-ID"])]
    right = products and errors and [len(str(m.get_content()).split("\n")) for m in mails]
    return Check(
        f"The import of {products + errors:,} lines sent one email listing {errors} errors",
        f"Emails: {len(mails)}. Lines per email: {right}." * (right != [errors + 1]),
    )


def _check_lost() -> Check:
    lost = list(JobAttempt.objects.filter(outcome=Outcome.LOST))
    exports = CompletedJob.objects.of_job(export_orders.name).filter(status=JobStatus.COMPLETED)
    again = [
        job
        for job in exports
        if [attempt.job_id for attempt in lost] == [job.id]
        and job.attempt == 2
        and job.locked_by != lost[0].worker_id
    ]
    problem = f"Lost attempts: {len(lost)}. Retried exports: {len(again)}."
    right = len(again) == exports.count() == Export.objects.count() == 1
    return Check("Another worker completed the killed worker's export", problem * (not right))


def _check_delays() -> Check:
    jobs = CompletedJob.objects.of_job(ask_for_review.name)
    early = [j.id for j in jobs if j.started_at - j.created_at < settings.SHOP_REVIEW_DELAY]
    problem = f"Early: {_some(early)}." if early else "" if jobs else "None ran."
    delay = settings.SHOP_REVIEW_DELAY.total_seconds()
    return Check(f"Every review request waited for its {delay:.0f}-second delay", problem)


def _check_counts() -> Check:
    products = Product.objects.annotate(total=Sum("lines__quantity", default=0))
    wrong = list(products.exclude(sold=F("total")).values_list("sku", flat=True))
    has_run = CompletedJob.objects.of_job(count_sold.name).exists()
    problem = f"Wrong: {_some(wrong)}." if wrong else "" if has_run else "None ran."
    return Check("The async job counted each product's sales correctly", problem)


def _check_schedule(catcher: MailCatcher) -> Check:
    reports = [m for m in catcher.messages if str(m["To"]) == "reports@shop.example"]
    fired = CronSchedule.objects.filter(job_name=daily_report.name, last_run_at__isnull=False)
    runs = CompletedJob.objects.of_job(daily_report.name).count()
    right = runs == len(reports) >= 1 and fired.exists()
    problem = f"Jobs: {runs}. Reports: {len(reports)}."
    return Check("The cron schedule ran and its report was delivered", problem * (not right))


def _check_unfinished() -> Check:
    ids = ActiveJob.objects.values_list("id", flat=True)
    return Check("All jobs have finished", f"Unfinished: {_some(ids)}." * bool(ids))


def _reason(job: CompletedJob) -> str:
    return f"{(job.error_class or '').rpartition('.')[2]}: {job.error_message}"


def _short(name: str) -> str:
    return name.rpartition(".")[2]


def _some(values: object) -> str:
    listed = [str(value) for value in values]  # type: ignore[attr-defined]
    return ", ".join(listed[:10]) + (f" and {len(listed) - 10} more" * (len(listed) > 10))
