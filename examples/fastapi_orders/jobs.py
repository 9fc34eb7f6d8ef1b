"""An order's way: packed by a plain job, sent by an async one."""

from __future__ import annotations

from database import AsyncSession, Order, Session

import callboard


@callboard.job(retry_after=1)
def pack(order_id: int) -> None:
    """Pack it, and have it sent. Both are committed, or neither: a second run changes nothing."""
    with Session.begin() as session:
        order = session.get_one(Order, order_id)
        if order.state == "new":
            order.state = "packed"
            callboard.connect().push(send.bind(order_id), connection=session)


@callboard.job(retry_after=1)
async def send(order_id: int) -> None:
    """Send it."""
    async with AsyncSession.begin() as session:
        order = await session.get_one(Order, order_id)
        order.state = "sent"
