"""Tasks that use Django's Tasks framework. They run in the same workers as the jobs."""

from __future__ import annotations

from typing import TYPE_CHECKING

import django
from django.core.mail import EmailMessage

from .models import Export

if TYPE_CHECKING or django.VERSION >= (6, 0):
    from django.tasks import task
else:
    from django_tasks import task


@task(queue_name="email")
def mail_export(job_id: int) -> None:
    """Email an export to its merchant."""
    export = Export.objects.select_related("merchant").get(pk=job_id)
    message = EmailMessage(
        subject=str(export),
        to=[export.merchant.email],
        headers={"Message-ID": f"<export-{job_id}-{export.finished_at.timestamp()}@shop.example>"},
    )
    message.attach("orders.csv", export.content, "text/csv")
    message.send()
