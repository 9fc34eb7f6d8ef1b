"""What the soak test's customers do. Each scenario gets a new number, and raises if an outcome is wrong."""

import random
from contextlib import suppress

import soak_app as app

import callboard
from callboard import Unique, chain, chord, result

WAIT_S = 300.0


def push_options(number):
    """Return options with keys that no other scenario has, since those are what leaks."""
    return random.Random(number).choice(
        [
            {},
            {"limit": f"shop:{number}"},
            {"limit": f"rate:{number}"},
            {"tenant": f"customer-{number}"},
            {"serial": f"cart:{number}"},
            {"tags": ["shop", f"order:{number}"]},
            {"unique": f"once:{number}"},
            {"unique": Unique(f"daily:{number}", period=10)},
            {"delay": 1},
            {"limit": {f"rate:{number}": 3, "tokens": 1 + number % 100}},
        ]
    )


class Shop:
    """The scenarios, and the effects that the ledger must have after them."""

    def __init__(self, client):
        self.client, self.queue = client, client.queue
        self.expected = set()
        self.invoices = []

    def mix(self, store):
        """Return the scenarios; a common one stands several times."""
        return [
            *[self.single] * 8,
            *[self.saga] * 3,
            self.batch,
            self.debounce,
            self.retry,
            self.large_step,
            self.async_waits,
            self.stream,
            self.entity,
            self.workflows,
            self.fork,
            self.erase,
            self.updates,
            self.continue_as_new,
            self.replace,
            self.costs,
            *([self.transaction] if store == "postgresql" else []),
        ]

    def returns(self, job_id, expected):
        returned = self.queue.result(job_id, WAIT_S)
        assert returned == expected, f"{job_id} returned {returned!r}, not {expected!r}"

    def ends(self, job_id, expected):
        with suppress(callboard.JobFailed):
            self.queue.result(job_id, WAIT_S)
        state = self.queue.job(job_id).state
        assert state == expected, f"{job_id} is {state}, not {expected}"

    def single(self, number):
        self.returns(self.queue.push(app.price.bind(number), **push_options(number)), 3 * number)

    def batch(self, number):
        items = range(number, number + 25)
        ids = self.queue.push_many(app.price.bind(one) for one in items)
        assert self.queue.results(ids, timeout=WAIT_S) == [3 * one for one in items]

    def debounce(self, number):
        unique = Unique(f"typing:{number}", debounce=2)
        self.queue.push(app.price.bind(0), unique=unique)
        self.returns(self.queue.push(app.price.bind(number), unique=unique), 3 * number)

    def retry(self, number):
        self.returns(self.queue.push(app.call_supplier.bind(number), **push_options(number)), number)

    def large_step(self, _number):
        self.returns(self.queue.push(app.report.bind()), app.REPORT_BYTES)

    def async_waits(self, number):
        self.returns(self.queue.push(app.quote.bind(number)), 3 * number)

    def stream(self, number):
        text, words = f"order {number} is on its way", []
        for piece in self.queue.stream(self.queue.push(app.answer.bind(text)), timeout=WAIT_S):
            if piece.rollback:
                words.clear()
            else:
                words.append(piece.value)
        assert words == text.split(), words

    def entity(self, number):
        ids = [self.queue.push(app.deposit.bind(cents), serial=f"wallet:{number}") for cents in (5, 20, -25)]
        assert self.queue.results(ids, timeout=WAIT_S) == [5, 25, 0]

    def workflows(self, number):
        self.returns(self.queue.push(chain(app.price.bind(number), app.price.bind(items=result()))), 9 * number)
        parts = [app.price.bind(number), app.declined.bind(number)]
        self.returns(self.queue.push(chord(parts, app.add_up.bind(prices=result()), may_fail=1)), 3 * number)

    def fork(self, number):
        self.returns(job_id := self.queue.push(app.quote.bind(number)), 3 * number)
        self.returns(self.queue.fork(job_id, "coupon"), 3 * number)

    def updates(self, number):
        job_id = self.queue.push(app.cart.bind(), **push_options(number))
        for count, item in enumerate(("tea", "milk"), 1):
            self.queue.post(job_id, item)
            assert self.queue.query(job_id, f"added {item}", timeout=WAIT_S) == count
        self.queue.post(job_id, "checkout", id="checkout")
        self.returns(job_id, ["tea", "milk"])

    def continue_as_new(self, number):
        for month, plan in enumerate(("silver", "gold", "stop")):
            self.expected.add(f"bill {number} {month} {plan}")
            reader = self.queue.post(app.subscription.bind(number), plan)
            if month == 0:  # so the second reader starts without a message
                self.returns(reader, None)

    def replace(self, number):
        unique = Unique(f"basket:{number}", replace=True, shared=True)
        self.queue.post(older := self.queue.push(app.cart.bind(), unique=unique), "tea")
        self.queue.query(older, "added tea", timeout=WAIT_S)
        self.returns(self.queue.push(app.price.bind(number), unique=unique), 3 * number)
        self.ends(older, "cancelled")

    def costs(self, _number):
        ids = [self.queue.push(app.price.bind(tokens), limit={"tokens": tokens}) for tokens in (70, 50, 20)]
        assert self.queue.results(ids, timeout=WAIT_S) == [210, 150, 60]

    def erase(self, number):
        key, tenant = f"wallet:{number}", f"customer-{number}"
        self.returns(self.queue.push(app.deposit.bind(5), serial=key, tenant=tenant), 5)
        assert not self.client.erase(tenant=tenant, timeout=WAIT_S).pending
        assert not self.queue.state(key)

    def transaction(self, number):
        self.invoices.append(number)
        self.returns(self.queue.push(app.invoice.bind(number)), None)

    def saga(self, number):
        job_id = self.queue.push(app.checkout.bind(number), **push_options(number))
        self.queue.result(job_id, WAIT_S, step="ask")
        end = ("completed", "failed", "cancelled")[number % 3]
        self.expected.update((f"pay {number}", f"ship {number}" if end == "completed" else f"refund {number}"))
        if end == "cancelled":
            self.queue.cancel(job_id)
        else:
            self.queue.send(job_id, "approval", end == "completed")
        self.ends(job_id, end)
        if end == "failed" and number % 2:
            self.queue.failed.forget(job_id)
