"""Runs ``sql/0029_plans.up.sql``."""

from __future__ import annotations

from django.db import migrations

from ._sql import RunNamedSQL


class Migration(migrations.Migration):
    dependencies = [("django_pgjobs", "0028_discarded_output")]

    operations = [RunNamedSQL("0029_plans", state_operations=[])]
