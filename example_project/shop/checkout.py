"""Checkout: place an order and enqueue its jobs in one transaction."""

from __future__ import annotations

from collections.abc import Mapping
from uuid import UUID

from django.conf import settings
from django.db import transaction

from .jobs import ask_for_review, book_shipment, count_sold, send_receipt
from .models import Customer, Merchant, Order, OrderLine, Product


def check_out(
    merchant: Merchant, address: Mapping[str, str], basket: Mapping[Product, int], *, key: UUID
) -> Order:
    """Place an order. The order and its jobs are committed together or not at all.

    Args:
        merchant: the merchant that sells all products in the basket.
        address: the customer's name, email, city and country.
        basket: the quantity of each product. Must not be empty.
        key: if an order has it already, that order is returned.
    """
    with transaction.atomic():
        customer, _ = Customer.objects.get_or_create(
            email=address["email"], defaults={"name": address["name"]}
        )
        fields = {"customer": customer, "city": address["city"], "country": address["country"]}
        order, is_new = merchant.orders.get_or_create(key=key, defaults=fields)
        if not is_new:
            return order
        OrderLine.objects.bulk_create(
            OrderLine(order=order, product=product, quantity=quantity, unit_price=product.price)
            for product, quantity in basket.items()
        )
        _enqueue_jobs(order, basket)
    return order


def _enqueue_jobs(order: Order, basket: Mapping[Product, int]) -> None:
    tenant = order.merchant_id
    receipt = send_receipt.using(tenant=tenant, tags=["order"]).enqueue(order_id=order.pk)
    shipment = book_shipment.using(tenant=tenant).enqueue(order_id=order.pk, country=order.country)
    count_sold.using(tenant=tenant).enqueue(product_ids=[product.pk for product in basket])
    # While a customer's review request waits, the key keeps their next orders from adding more.
    ask_for_review.using(
        tenant=tenant,
        delay=settings.SHOP_REVIEW_DELAY,
        unique_key=f"customer-{order.customer_id}",
    ).enqueue(order_id=order.pk)
    order.receipt_job = receipt.id
    order.shipment_job = shipment.id
    order.save(update_fields=["receipt_job", "shipment_job"])
