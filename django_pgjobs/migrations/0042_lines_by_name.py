"""Runs ``sql/0042_lines_by_name.up.sql``."""

from __future__ import annotations

from django.db import migrations

from ._indexes import BuildIndex


class Migration(migrations.Migration):
    atomic = False

    dependencies = [("django_pgjobs", "0041_tickets")]

    operations = [BuildIndex("0042_lines_by_name", index="jobs_active_line_names")]
