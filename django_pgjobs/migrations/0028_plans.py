"""Runs ``sql/0028_plans.up.sql``."""

from __future__ import annotations

from django.db import migrations

from ._sql import RunNamedSQL


class Migration(migrations.Migration):
    dependencies = [("django_pgjobs", "0027_names_index")]

    operations = [RunNamedSQL("0028_plans", state_operations=[])]
