from __future__ import annotations

import pghistory
import pgtrigger
import reversion
from django.db import models
from polymorphic.models import PolymorphicModel
from simple_history.models import HistoricalRecords


@reversion.register()
@pghistory.track()
class Order(models.Model):
    title = models.TextField()
    invoice = models.FileField()
    history = HistoricalRecords()

    class Meta:
        triggers = (pgtrigger.Protect(name="keep", operation=pgtrigger.Delete),)

    def __str__(self):
        return self.title


class Category(models.Model):
    name = models.TextField()

    def __str__(self):
        return self.name


class Payment(PolymorphicModel):
    pass


class CardPayment(Payment):
    pass
