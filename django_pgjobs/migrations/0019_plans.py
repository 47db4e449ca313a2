"""Runs ``sql/0019_plans.up.sql``."""

from __future__ import annotations

from django.db import migrations

from ._sql import RunNamedSQL


class Migration(migrations.Migration):
    dependencies = [("django_pgjobs", "0018_progress_times")]

    operations = [RunNamedSQL("0019_plans", state_operations=[])]
