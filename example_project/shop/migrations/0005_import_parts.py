"""Each merchant has its own SKUs. An import stores its outcome, and a refund its decision."""

from __future__ import annotations

from django.core.validators import MinValueValidator
from django.db import migrations, models

DECISIONS = [("yes", "Approved"), ("no", "Rejected")]


class Migration(migrations.Migration):
    dependencies = (("shop", "0004_ordering"),)

    operations = (
        migrations.AlterField("product", "sku", models.CharField(max_length=20)),
        migrations.AlterField(
            "product",
            "price",
            models.DecimalField(decimal_places=2, max_digits=8, validators=[MinValueValidator(0)]),
        ),
        migrations.AddConstraint(
            "product", models.UniqueConstraint(fields=("merchant", "sku"), name="merchant_sku")
        ),
        migrations.AddField(
            "refund", "decision", models.CharField(blank=True, choices=DECISIONS, max_length=3)
        ),
        migrations.AddField(
            "import", "row_count", models.PositiveIntegerField(default=0, editable=False)
        ),
        migrations.CreateModel(
            name="ImportPart",
            fields=[
                (
                    "id",
                    models.BigAutoField(
                        auto_created=True, primary_key=True, serialize=False, verbose_name="ID"
                    ),
                ),
                ("source", models.ForeignKey("shop.import", models.CASCADE, related_name="parts")),
                ("rows", models.JSONField()),
                ("first_line", models.PositiveIntegerField()),
                ("last_line", models.PositiveIntegerField()),
                ("imported", models.PositiveIntegerField(null=True)),
                ("errors", models.JSONField(default=list)),
            ],
        ),
    )
