"""Table that handlers read and write."""

from __future__ import annotations

from django.db import models, transaction
from django.db.models.functions import Now


class Order(models.Model):
    """A row in a project's own table."""

    total = models.IntegerField(default=0)
    saved_at = models.DateTimeField(null=True)

    class Meta:
        # The site of `rivals` has this model in an app of its own.
        app_label = "benchmarks"

    def __str__(self) -> str:
        return f"Order {self.pk}"

    @classmethod
    def read_and_save(cls, order_id: int) -> None:
        """Change an order in a transaction, and record when."""
        with transaction.atomic():
            order = cls.objects.get(id=order_id)
            order.total += 1
            order.saved_at = Now()
            order.save()
