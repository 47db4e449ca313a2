"""Runs ``sql/0015_enqueue_functions.up.sql``."""

from __future__ import annotations

from django.db import migrations

from ._sql import RunNamedSQL


class Migration(migrations.Migration):
    dependencies = [("django_pgjobs", "0014_history_lookups")]

    operations = [RunNamedSQL("0015_enqueue_functions", state_operations=[])]
