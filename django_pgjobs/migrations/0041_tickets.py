"""Runs ``sql/0041_tickets.up.sql``."""

from __future__ import annotations

from django.db import migrations, models

from ._sql import RunNamedSQL

STATE_OPERATIONS = [
    migrations.CreateModel(
        name="Ticket",
        fields=[
            (
                "pk",
                models.CompositePrimaryKey(
                    "job_id", "gate", blank=True, editable=False, primary_key=True, serialize=False
                ),
            ),
            ("job_id", models.BigIntegerField()),
            ("gate", models.TextField(db_collation="C")),
            ("cost", models.IntegerField()),
            ("has_turn", models.BooleanField()),
            ("expires_at", models.DateTimeField()),
        ],
        options={"db_table": "pgjobs_tickets", "default_permissions": ()},
    ),
]


class Migration(migrations.Migration):
    dependencies = [("django_pgjobs", "0040_plans")]

    operations = [RunNamedSQL("0041_tickets", state_operations=STATE_OPERATIONS)]
