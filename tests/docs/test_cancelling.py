"""The guide's recipe cancels one order's reminder, and nothing else."""

from __future__ import annotations

from types import SimpleNamespace
from uuid import UUID

from django_pgjobs.models import CompletedJob

from .blocks import DOCS, blocks_of


def test_the_recipe_cancels_by_an_argument(db, declare):
    @declare
    def send_reminder(order_id: UUID): ...

    @declare
    def send_receipt(order_id: UUID): ...

    order = SimpleNamespace(pk=UUID(int=1))
    reminder = send_reminder.using(delay="3 days").enqueue(order.pk)
    send_reminder.enqueue(UUID(int=2))
    send_receipt.enqueue(order.pk)
    blocks = blocks_of(DOCS / "guide" / "cancellation.md")
    (recipe,) = [block.code for block in blocks if "payload__" in block.code]

    exec(recipe, {"send_reminder": send_reminder, "order": order})  # noqa: S102

    assert list(CompletedJob.objects.values_list("pk", "status")) == [(reminder.id, "cancelled")]
