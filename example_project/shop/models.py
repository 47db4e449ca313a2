"""Models for merchants, products, customers, orders, refunds, imports and exports."""

from __future__ import annotations

from decimal import Decimal
from itertools import groupby

from django.core.validators import MinValueValidator
from django.db import models
from django.urls import reverse
from django.utils.functional import cached_property

from django_pgjobs import get_jobs


class Merchant(models.Model):
    """Each merchant is a tenant: its primary key is the ``tenant`` of its jobs."""

    slug = models.SlugField(unique=True)
    name = models.CharField(max_length=100)
    email = models.EmailField()

    class Meta:
        ordering = ("name",)

    def __str__(self) -> str:
        return self.name

    def get_absolute_url(self) -> str:
        return reverse("place-order", args=[self.slug])


class Product(models.Model):
    """A product that a merchant sells."""

    merchant = models.ForeignKey(Merchant, models.CASCADE, related_name="products")
    sku = models.CharField(max_length=20)
    name = models.CharField(max_length=100)
    price = models.DecimalField(max_digits=8, decimal_places=2, validators=[MinValueValidator(0)])
    sold = models.PositiveIntegerField(default=0, editable=False)

    class Meta:
        ordering = ("sku",)
        constraints = (models.UniqueConstraint(fields=("merchant", "sku"), name="merchant_sku"),)

    def __str__(self) -> str:
        return self.name


class Customer(models.Model):
    """A customer of the shop."""

    name = models.CharField(max_length=100)
    email = models.EmailField(unique=True)
    credit = models.DecimalField(max_digits=10, decimal_places=2, default=0, editable=False)

    class Meta:
        ordering = ("name",)

    def __str__(self) -> str:
        return self.name


class Order(models.Model):
    """An order that a customer placed with a merchant."""

    merchant = models.ForeignKey(Merchant, models.PROTECT, related_name="orders")
    customer = models.ForeignKey(Customer, models.PROTECT, related_name="orders")
    city = models.CharField(max_length=100)
    country = models.CharField(max_length=2)
    # The same for each click on one form, so that only the first places an order.
    key = models.UUIDField(null=True, unique=True, editable=False)
    placed_at = models.DateTimeField(auto_now_add=True)
    shipment = models.CharField(max_length=40, blank=True)
    # These are not foreign keys, because a job moves to another table when it finishes.
    receipt_job = models.BigIntegerField(null=True, editable=False)
    shipment_job = models.BigIntegerField(null=True, editable=False)

    class Meta:
        ordering = ("-pk",)

    def __str__(self) -> str:
        return f"Order {self.pk}"

    def get_absolute_url(self) -> str:
        return reverse("order", args=[self.pk])

    @property
    def total(self) -> Decimal:
        """The total price of the order."""
        return sum((line.total for line in self.lines.all()), Decimal("0.00"))


class OrderLine(models.Model):
    """A quantity of one product, with its price at the time of the order."""

    order = models.ForeignKey(Order, models.CASCADE, related_name="lines")
    product = models.ForeignKey(Product, models.PROTECT, related_name="lines")
    quantity = models.PositiveSmallIntegerField()
    unit_price = models.DecimalField(max_digits=8, decimal_places=2)

    def __str__(self) -> str:
        return f"{self.quantity} × {self.product}"

    @property
    def total(self) -> Decimal:
        """The total price of the line."""
        return self.quantity * self.unit_price


class Refund(models.Model):
    """A customer's request to get the price of an order back. A job sees it through."""

    class Status(models.TextChoices):
        REQUESTED = "requested"
        PAID = "paid"
        REJECTED = "rejected"
        EXPIRED = "expired"

    class Decision(models.TextChoices):
        APPROVED = "yes"
        REJECTED = "no"

    order = models.OneToOneField(Order, models.CASCADE, primary_key=True)
    status = models.CharField(max_length=10, choices=Status, default=Status.REQUESTED)
    decision = models.CharField(max_length=3, choices=Decision, blank=True)
    decided_by = models.CharField(max_length=150, blank=True)
    job_id = models.BigIntegerField(default=0, editable=False)

    def __str__(self) -> str:
        return f"Refund of order {self.pk}"

    def get_absolute_url(self) -> str:
        return reverse("refund", args=[self.pk])

    @cached_property
    def state(self) -> str:
        """The status, "decided" until its job has settled it, or "stopped" while none will."""
        if self.status != self.Status.REQUESTED:
            return self.status
        job = get_jobs([self.job_id]).get(self.job_id)
        if job is None or job.status in {"dead", "cancelled"}:
            return "stopped"
        return "decided" if self.decision else self.status


class Import(models.Model):
    """A product import from a CSV file, run as a batch of jobs."""

    merchant = models.ForeignKey(Merchant, models.CASCADE, related_name="imports")
    row_count = models.PositiveIntegerField(default=0, editable=False)
    batch_id = models.BigIntegerField(default=0, editable=False)
    is_reported = models.BooleanField(default=False, editable=False)

    def __str__(self) -> str:
        return f"Import {self.pk} for {self.merchant}"

    def get_absolute_url(self) -> str:
        return reverse("import", args=[self.pk])

    def summary(self) -> str:
        """Say how many rows were imported."""
        imported = self.parts.aggregate(rows=models.Sum("imported", default=0))["rows"]
        return f"{imported:,} of {self.row_count:,} rows imported"

    def problems(self) -> list[str]:
        """Name every row that a finished import has left out."""
        problems: list[str] = []
        parts = self.parts.defer("rows").order_by("first_row")
        for has_run, group in groupby(parts, key=lambda part: part.imported is not None):
            adjacent = list(group)
            if has_run:
                problems += [error for part in adjacent for error in part.errors]
            else:
                rows = f"Rows {adjacent[0].first_row} to {adjacent[-1].last_row}"
                problems.append(f"{rows}: Not imported, because the import was stopped.")
        return problems


class ImportPart(models.Model):
    """The rows for one job of an import, and their outcome, which outlasts the job's history."""

    source = models.ForeignKey(Import, models.CASCADE, related_name="parts")
    rows = models.JSONField()
    first_row = models.PositiveIntegerField()
    last_row = models.PositiveIntegerField()
    # None unless the job has completed.
    imported = models.PositiveIntegerField(null=True)
    errors = models.JSONField(default=list)

    def __str__(self) -> str:
        return f"Rows {self.first_row} to {self.last_row}"


class Export(models.Model):
    """A merchant's orders as CSV. Workers and the website share no disk, so it is a row."""

    # An export that runs twice replaces its own result.
    job_id = models.BigIntegerField(primary_key=True)
    merchant = models.ForeignKey(Merchant, models.CASCADE, related_name="exports")
    content = models.TextField()
    finished_at = models.DateTimeField(auto_now=True)

    class Meta:
        ordering = ("-pk",)

    def __str__(self) -> str:
        return f"Export for {self.merchant}"


def merchant_names(ids: list[int]) -> dict[int, str]:
    """Return the tenant names to show in the job admin."""
    return dict(Merchant.objects.filter(pk__in=ids).values_list("pk", "name"))
