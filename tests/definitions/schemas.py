"""A schema whose conversions show if they are applied twice."""

from __future__ import annotations

from decimal import Decimal

import pydantic


class Sale(pydantic.BaseModel):
    price: Decimal
    count: int = 1
    total: Decimal = Decimal(0)

    @pydantic.field_validator("price")
    @classmethod
    def to_cents(cls, dollars):
        return dollars * 100

    @pydantic.model_validator(mode="after")
    def add_up(self):
        self.total = Decimal(self.count * 10)
        return self
