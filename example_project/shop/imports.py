"""Import a merchant's products as a batch: one job per part of the file, then one email."""

from __future__ import annotations

from typing import Final

from django.db import transaction

from django_pgjobs import enqueue_batch

from .jobs import import_products, mail_summary
from .models import Import, ImportPart, Merchant
from .uploads import Row

#: Rows per job. Each job saves its rows with one query.
PART: Final = 100


@transaction.atomic
def start_import(merchant: Merchant, rows: list[Row]) -> Import:
    """Start importing products. The import and its jobs are committed together."""
    started = Import.objects.create(merchant=merchant, row_count=len(rows))
    slices = [rows[start : start + PART] for start in range(0, len(rows), PART)]
    parts = ImportPart.objects.bulk_create(
        ImportPart(
            source=started, rows=own, first_row=own[0]["number"], last_row=own[-1]["number"]
        )
        for own in slices
    )
    batch = enqueue_batch(
        [import_products.using(tenant=merchant.pk).prepare(part_id=part.pk) for part in parts],
        name=str(started),
        always=mail_summary.using(tenant=merchant.pk).prepare(import_id=started.pk),
    )
    started.batch_id = batch.id
    started.save(update_fields=["batch_id"])
    return started
