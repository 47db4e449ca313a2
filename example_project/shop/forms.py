"""Forms for placing an order and importing products."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any
from uuid import UUID, uuid4, uuid5

from django import forms

from .models import Merchant, Product
from .uploads import COLUMNS, Row, read_products


class ImportForm(forms.Form):
    """A CSV of products."""

    file = forms.FileField(help_text=f"A UTF-8 CSV with the columns {', '.join(COLUMNS)}.")

    def clean_file(self) -> list[Row]:
        """Return the products in the file."""
        return read_products(self.cleaned_data["file"].read())


class OrderForm(forms.Form):
    """The customer's details, and a quantity for each product on one page of the catalog."""

    name = forms.CharField(max_length=100)
    email = forms.EmailField()
    city = forms.CharField(max_length=100)
    country = forms.RegexField("^[A-Z]{2}$", help_text="Two letters, such as DE.")
    token = forms.UUIDField(initial=uuid4, widget=forms.HiddenInput)

    def __init__(self, *args: Any, merchant: Merchant, page: Iterable[Product]) -> None:
        super().__init__(*args)
        if self.is_bound:
            # An import may have moved the products to other pages since the form was shown.
            skus = [name.removeprefix("sku-") for name in self.data if name.startswith("sku-")]
            page = merchant.products.filter(sku__in=skus)
        self.products = {f"sku-{product.sku}": product for product in page}
        for name, product in self.products.items():
            self.fields[name] = forms.IntegerField(
                label=f"{product.name}, {product.price} €",
                min_value=0,
                max_value=100,
                required=False,
                initial=0,
            )

    def clean(self) -> dict[str, Any]:
        cleaned = super().clean() or {}
        if not any(cleaned.get(name) for name in self.products):
            raise forms.ValidationError("Choose at least one product.")
        for name, product in self.products.items():
            if cleaned.get(name) and self.data.get(f"price-{product.sku}") != str(product.price):
                self.add_error(
                    name, f"The price is now {product.price} €. Order again to accept it."
                )
        return cleaned

    @property
    def key(self) -> UUID:
        """The same for a second click, but not if the visitor goes back and changes the order."""
        return uuid5(self.cleaned_data["token"], str(self.cleaned_data))

    @property
    def basket(self) -> dict[Product, int]:
        """The quantity of each selected product. The form must be valid."""
        chosen = {product: self.cleaned_data[name] for name, product in self.products.items()}
        return {product: quantity for product, quantity in chosen.items() if quantity}
