"""Runs ``sql/0027_names_index.up.sql``."""

from __future__ import annotations

from django.db import migrations

from ._indexes import BuildIndex


class Migration(migrations.Migration):
    atomic = False

    dependencies = [("django_pgjobs", "0026_sealed_output")]

    operations = [BuildIndex("0027_names_index", index="jobs_active_names")]
