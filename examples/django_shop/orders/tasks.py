"""An order's way: packed by a plain task, sent by an async one."""

from __future__ import annotations

from django.db import transaction
from django.tasks import task  # with Django 5.2: from django_tasks import task

from orders.models import Order


@task(retry_after=1)
def pack(order_id: int) -> None:
    """Pack it, and have it sent. Both are committed, or neither: a second run changes nothing."""
    with transaction.atomic():
        if Order.objects.filter(pk=order_id, state="new").update(state="packed"):
            send.enqueue(order_id)


@task(retry_after=1)
async def send(order_id: int) -> None:
    """Send it."""
    order = await Order.objects.aget(pk=order_id)
    order.state = "sent"
    await order.asave(update_fields=["state"])
