"""Import a merchant's products as a batch: one job per part of the file, then one email."""

from __future__ import annotations

from typing import Final

from django.db import transaction

from django_pgjobs import enqueue_batch

from .jobs import import_products, mail_summary
from .models import Import, Merchant

#: Lines per job. Each job saves its lines with one query.
PART: Final = 100


def start_import(merchant: Merchant, lines: list[dict[str, str]]) -> Import:
    """Start importing products. The import and its jobs are committed together."""
    parts = [lines[start : start + PART] for start in range(0, len(lines), PART)]
    job = import_products.using(tenant=merchant.pk)
    with transaction.atomic():
        started = Import.objects.create(merchant=merchant)
        batch = enqueue_batch(
            [job.prepare(merchant_id=merchant.pk, lines=part) for part in parts],
            name=str(started),
            always=mail_summary.prepare(import_id=started.pk),
        )
        started.batch_id = batch.id
        started.save(update_fields=["batch_id"])
    return started
