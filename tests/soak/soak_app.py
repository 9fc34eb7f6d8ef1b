"""The jobs of the soak test: a shop. Each effect is a line in the ledger."""

import asyncio
import os
from pathlib import Path

import callboard
from callboard import current_job, job

REPORT_BYTES = 100_000


def book(effect):
    with Path("ledger.txt").open("a") as ledger:
        ledger.write(f"{effect}\n")


@job
def price(items: int):
    return 3 * items


@job
def add_up(prices):
    return sum(filter(None, prices))


@job
def record(effect: str):
    book(effect)


@job
def declined(order: int):
    raise callboard.PermanentError(f"the card of order {order} is declined")


@job(retry_after=0.2)
def call_supplier(order: int):
    if current_job().attempt == 1:
        raise TimeoutError("the supplier is slow")
    return order


@job
def report():
    return len(current_job().step("render", os.urandom, REPORT_BYTES))


@job
def deposit(cents: int):
    state = current_job().state
    state["balance"] = balance = state.get("balance", 0) + cents
    if not balance:
        state.clear()
    return balance


@job
def answer(text: str):
    current = current_job()
    current.step("write", lambda: [current.emit(word) for word in text.split()])


@job
async def quote(items: int):
    current = current_job()
    cents, discount = await asyncio.gather(
        current.arun("price", price.bind(items)), current.areceive("coupon", timeout=1, default=0)
    )
    return cents - discount


@job
def checkout(order: int):
    current = current_job()
    print(f"checking out order {order}")  # noqa: T201 - a job's output is stored, too
    current.compensate("refund", record.bind(f"refund {order}"))
    current.step("pay", book, f"pay {order}")
    current.progress(0.5, "paid")
    cents = current.run("price", price.bind(order))
    current.sleep("cool off", 0.5)
    current.step("ask", str)
    if not current.receive("approval"):
        raise callboard.PermanentError("not approved")
    current.step("ship", book, f"ship {order}")
    return cents


@job
def cart():
    current, items = current_job(), []
    while (item := current.take(f"item {len(items)}")) != "checkout":
        items.append(item)
        current.publish(f"added {item}", len(items))
    return items


@job(serial="plan:{user}")
def subscription(user: int):
    current = current_job()
    plan, month = current.take("change"), current.state.get("month", 0)
    current.step("bill", book, f"bill {user} {month} {plan}")
    if plan == "stop":
        current.state.clear()
    else:
        current.state["month"] = month + 1
        current.continue_as_new()


def connect():
    import psycopg  # noqa: PLC0415 - only the soak on PostgreSQL needs it

    return psycopg.connect(os.environ["SHOP_DATABASE"])


@callboard.step(transaction=connect)
def insert_invoice(connection, order):
    connection.execute("INSERT INTO invoices VALUES (%s)", [order])


@job
def invoice(order: int):
    current_job().step("insert", insert_invoice, order)


@job(cron="@every 10s")
def tick():
    book(f"tick {current_job().job_id}")
