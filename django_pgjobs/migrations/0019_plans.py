"""Does nothing. Its release changed only cached plans, which are in no migration."""

from __future__ import annotations

from django.db import migrations


class Migration(migrations.Migration):
    dependencies = [("django_pgjobs", "0018_progress_times")]
