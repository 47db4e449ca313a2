"""Table that handlers read and write."""

from __future__ import annotations

from django.db import models


class Order(models.Model):
    """A row in a project's own table."""

    total = models.IntegerField(default=0)
    saved_at = models.DateTimeField(null=True)

    def __str__(self) -> str:
        return f"Order {self.pk}"
