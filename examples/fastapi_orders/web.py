"""Take an order; say how far it is."""

from __future__ import annotations

from contextlib import asynccontextmanager
from typing import TYPE_CHECKING

from database import AsyncSession, Base, Order, Session, engine
from fastapi import FastAPI, HTTPException
from jobs import pack
from pydantic import BaseModel

import callboard

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

queue = callboard.connect()  # the store that callboard.toml names, as for the nodes


@asynccontextmanager
async def lifespan(_app: FastAPI) -> AsyncIterator[None]:
    """Make the tables."""
    Base.metadata.create_all(engine)
    yield


app = FastAPI(lifespan=lifespan)


class NewOrder(BaseModel):
    """What a customer sends."""

    item: str


@app.post("/orders", status_code=201)
async def add(new: NewOrder) -> dict[str, int]:
    """The order and its job are there together, or not at all."""
    async with AsyncSession.begin() as session:
        order = Order(item=new.item)
        session.add(order)
        await session.flush()  # gives it its id
        await queue.apush(pack.bind(order.id), connection=session)
    return {"id": order.id}


@app.post("/plain-orders", status_code=201)
def add_plain(new: NewOrder) -> dict[str, int]:
    """The same without async."""
    with Session.begin() as session:
        order = Order(item=new.item)
        session.add(order)
        session.flush()
        queue.push(pack.bind(order.id), connection=session)
        return {"id": order.id}


@app.get("/orders/{order_id}")
async def show(order_id: int) -> dict[str, str]:
    """One order."""
    async with AsyncSession() as session:
        order = await session.get(Order, order_id)
    if order is None:
        raise HTTPException(404)
    return {"item": order.item, "state": order.state}
