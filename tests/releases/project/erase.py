"""Print what the erasure of each given text erases and reports, and undo it."""

from __future__ import annotations

import json
import sys

import django
from django.db import transaction

django.setup()

from django_pgjobs.models import AuditEntry, CompletedJob  # noqa: E402
from django_pgjobs.operations import Person, erase  # noqa: E402

outcomes = {}
for text in sys.argv[1:]:
    with transaction.atomic():
        done = erase(Person(text=text))
        jobs = CompletedJob.objects.filter(payload={"$erased": True})
        entries = AuditEntry.objects.filter(details={"erased": True})
        erased = [f"job {job.pk}" for job in jobs]
        erased += [f"admin_audit_log {entry.pk}" for entry in entries]
        reported = done.uncertain + getattr(done, "uncertain_records", [])
        outcomes[text] = {"erased": erased, "reported": reported}
        transaction.set_rollback(True)
print(json.dumps(outcomes))
