"""Runs ``sql/0017_expired_keys.up.sql``."""

from __future__ import annotations

from django.db import migrations

from ._sql import RunNamedSQL


class Migration(migrations.Migration):
    dependencies = [("django_pgjobs", "0016_unsynced_schedules")]

    operations = [RunNamedSQL("0017_expired_keys", state_operations=[])]
