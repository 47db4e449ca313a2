"""Runs ``sql/0024_edit_triggers.up.sql``."""

from __future__ import annotations

from django.db import migrations

from ._sql import RunNamedSQL


class Migration(migrations.Migration):
    dependencies = [("django_pgjobs", "0023_declarations")]

    operations = [RunNamedSQL("0024_edit_triggers", state_operations=[])]
