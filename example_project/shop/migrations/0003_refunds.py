"""Refunds, and the store credit that they pay."""

from __future__ import annotations

from django.db import migrations, models

STATUSES = [(status, status.title()) for status in ("requested", "paid", "rejected", "expired")]


class Migration(migrations.Migration):
    dependencies = (("shop", "0002_recount_trigger"),)

    operations = (
        migrations.CreateModel(
            name="Refund",
            fields=[
                (
                    "order",
                    models.OneToOneField(
                        "shop.order", models.CASCADE, primary_key=True, serialize=False
                    ),
                ),
                ("status", models.CharField(choices=STATUSES, default="requested", max_length=10)),
                ("decided_by", models.CharField(blank=True, max_length=150)),
                ("job_id", models.BigIntegerField(default=0, editable=False)),
            ],
        ),
        migrations.AddField(
            model_name="customer",
            name="credit",
            field=models.DecimalField(decimal_places=2, default=0, editable=False, max_digits=10),
        ),
    )
