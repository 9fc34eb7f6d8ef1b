"""`@callboard.batched` in a script and under `callboard.testing`."""

from __future__ import annotations

import asyncio
import contextvars
import gc
import io
import random
import sys
import threading
import time
import weakref
from array import array
from collections import OrderedDict, defaultdict, deque, namedtuple
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from types import SimpleNamespace

import msgspec
import pytest
from PIL import Image
from pydantic import BaseModel

import callboard
from callboard.backends.batching.function import BatchFunction
from callboard.backends.executors.runs.error_records import describe
from callboard.backends.interpreter.error_frames import release_frames
from callboard.core.execution.batch_timeouts import FREE_TIMEOUTS_MAX, Caller
from callboard.core.execution.batching import BatchOptions, BatchQueue, Request

NEVER_S = 3_600
WAIT_S = 30


@pytest.fixture(params=["threads", "acall", "async"])
def together(request):
    """Return a function that batches these items in one call, and gives each caller's result or exception."""

    def run(function, items, size=None, **options):
        decorate = callboard.batched(size=size or len(items), wait=NEVER_S, **options)
        if request.param == "threads":
            call = decorate(function)
            with ThreadPoolExecutor(len(items)) as pool:
                futures = [pool.submit(contextvars.copy_context().run, call, item) for item in items]
            return [future.exception() or future.result() for future in futures]

        async def awaited(batch):
            return function(batch)

        async def main():
            call = decorate(awaited if request.param == "async" else function).acall
            return await asyncio.gather(*map(call, items), return_exceptions=True)

        return asyncio.run(main())

    return run


class Inverse:
    def __init__(self):
        self.sizes = []

    def __call__(self, numbers):
        self.sizes.append(len(numbers))
        return [1 / numbers.pop(0) for _ in range(len(numbers))]


def test_concurrent_calls_share_one(together):
    assert together(model := Inverse(), [1, 2, 4]) == [1, 0.5, 0.25]
    assert model.sizes == [3]


def test_a_bad_item_fails_alone(together):
    bad, *good = together(model := Inverse(), range(8))
    assert good == [1 / number for number in range(1, 8)]
    assert (type(bad), bad.__context__) == (ZeroDivisionError, None)
    assert sorted(model.sizes) == [1, 1, 2, 2, 4, 4, 8]
    assert "numbers.pop" in describe(bad).traceback
    assert "self.outcome" not in describe(bad).traceback


def test_a_returned_exception_is_raised_for_its_item(together):
    def check(numbers):
        return [number or KeyError("zero") for number in numbers]

    assert repr(together(check, [0, 1])) == "[KeyError('zero'), 1]"
    with pytest.raises(KeyError):
        callboard.batched(check)(0)


class ApiError(Exception):
    def __init__(self, *, status):
        super().__init__(f"status {status}")
        self.status = status


@pytest.mark.parametrize(
    ("error", "splits"),
    [
        (ApiError(status=500), False),
        (FileNotFoundError(2, "gone", "weights"), False),
        (callboard.RetryLater(7), True),
        (callboard.Throttled(7), True),
    ],
)
def test_an_error_of_the_whole_batch_is_copied_for_each_caller(together, error, splits):
    calls = []

    def send(items):
        calls.append(items)
        raise error

    first, second = together(send, "ab", split_on_error=splits)
    assert len(calls) == 1
    assert first is not second
    assert (type(first), str(first), vars(first)) == (type(error), str(error), vars(error))


@pytest.mark.parametrize(
    ("returned", "named"),
    [
        ([1], "a list of 1"),
        ([1, 2, 3], "a list of 3"),
        (None, "None"),
        ("ab", "type str"),
        ({1: 1, 2: 2}, "type dict"),
        (iter([1, 2]), "an iterator (list_iterator)"),
    ],
)
def test_a_result_that_does_not_fit_fails_every_caller(together, returned, named):
    for error in together(lambda _items: returned, [1, 2]):
        assert isinstance(error, callboard.UsageError)
        assert f"{named} for a batch of 2" in str(error)


def test_no_call_sees_the_context_of_a_caller_or_of_an_earlier_call(together):
    tenant = contextvars.ContextVar("tenant", default=None)
    tenant.set("caller")

    def read(items):
        seen = tenant.get()
        tenant.set("earlier call")
        (_only,) = items
        return [seen]

    assert together(read, [1, 2]) == [None, None]
    assert callboard.batched(read)(1) is None


def test_a_batch_is_due_when_it_is_full_or_its_oldest_item_has_waited():
    queue = BatchQueue(BatchOptions("model", size=3, wait_s=10, split_on_error=True))
    requests = [Request(second, second, list) for second in range(5)]
    for request in requests:
        queue.add(request)
    assert queue.take(4) == requests[:3]
    queue.withdraw(requests[0], 4)
    queue.finish(ValueError(), 4)
    assert queue.take(4) == requests[1:3]
    queue.finish([1, 2], 4)
    assert (queue.take(12), queue.delay_s(12)) == ((), 1)
    assert queue.take(13) == requests[3:]


@pytest.mark.parametrize("options", [{}, {"wait": 0.001}])
def test_a_lone_call_is_answered_and_leaves_no_thread(options):
    where = callboard.batched(lambda _items: [threading.current_thread()], **options)
    for _ in range(2):
        thread = asyncio.run(where.acall(1))
        thread.join(WAIT_S)
        assert not thread.is_alive()


def test_a_script_s_lone_call_runs_in_its_own_thread():
    assert callboard.batched(lambda _items: [threading.get_ident()])(1) == threading.get_ident()


def test_gathered_calls_share_without_a_wait_in_one_loop_after_another():
    @callboard.batched(size=3)
    async def sizes(items):
        return [len(items)] * len(items)

    async def main():
        return await asyncio.gather(*map(sizes, range(5)))

    assert asyncio.run(main()) == asyncio.run(main()) == [3, 3, 3, 2, 2]


@pytest.mark.parametrize("is_async", [False, True])
@pytest.mark.parametrize("cancelled", ["ac", "abc"])
def test_a_batch_is_stopped_only_when_its_last_caller_is_cancelled(is_async, cancelled):
    begun = threading.Event()
    released = threading.Event()
    calls = []

    def pauses(items):
        calls.append("".join(items))
        begun.set()
        while "a" in items and not released.is_set():
            yield 0.001

    def plain(items):
        for pause_s in pauses(items):
            time.sleep(pause_s)
        return items

    async def awaited(items):
        for pause_s in pauses(items):
            await asyncio.sleep(pause_s)
        return items

    async def main():
        call = callboard.batched(awaited if is_async else plain, size=2, wait=NEVER_S).acall
        tasks = {item: asyncio.create_task(call(item)) for item in "abcde"}
        await asyncio.to_thread(begun.wait, WAIT_S)
        for item in reversed(cancelled):
            tasks[item].cancel()
            await asyncio.wait([tasks.pop(item)])
        if "b" in tasks:
            released.set()
        assert await asyncio.gather(*tasks.values()) == list(tasks)

    asyncio.run(asyncio.wait_for(main(), WAIT_S))
    assert calls == ["ab", "de"]


def test_a_function_that_calls_itself_is_an_error_and_no_deadlock():
    @callboard.batched
    def again(items):
        return [again(item) for item in items]

    with pytest.raises(callboard.UsageError, match="calls itself"):
        again(1)


@pytest.mark.parametrize(
    ("function", "options", "message"),
    [
        (32, {}, "by name"),
        (None, {"size": 0}, "size"),
        (None, {"wait": -1}, "wait"),
        (None, {"wait": 10_000}, "at most"),
        (Inverse.__call__, {}, "for a method"),
        (lambda items: (yield items), {}, "not yield"),
    ],
)
def test_a_mistake_is_refused_at_the_definition(function, options, message):
    with pytest.raises(callboard.InvalidArgument, match=message):
        callboard.batched(function, **options)


@dataclass
class Label:
    text: str


@pytest.mark.parametrize("way", ["step", "astep", "acall", "decorator"])
def test_a_step_stores_one_item_s_result_with_its_type(way):
    calls = []

    @callboard.batched(wait=0.001)
    def label(texts: list[str]) -> list[Label | ValueError]:
        calls.append(texts)
        return list(map(Label, texts))

    @callboard.batched
    async def alabel(texts: list[str]) -> list[Label]:
        return label.__wrapped__(texts)

    def replayed(result):
        if callboard.current_job().attempt == 1:
            raise callboard.RetryLater(0)
        return result.text

    def plain():
        function = callboard.step(label) if way == "decorator" else label
        return replayed(callboard.current_job().step("label", function, "spam"))

    async def awaited():
        return replayed(await callboard.current_job().astep("label", alabel if way == "astep" else label.acall, "spam"))

    job = callboard.job(name=f"batched.{way}", strict=True)(plain if way in ("step", "decorator") else awaited)
    queue = callboard.testing.memory_queue()
    job_id = queue.push(job.bind())
    callboard.testing.drain(queue)
    assert (queue.result(job_id, timeout=0), calls) == ("spam", [["spam"]])


@dataclass(frozen=True, slots=True)
class Row:
    numbers: object


class Picture:
    def __init__(self, numbers):
        self.numbers = numbers


BUFFERS = (list, bytearray, lambda numbers: array("d", numbers), lambda numbers: memoryview(bytearray(numbers)))
WRAPPERS = (lambda inner: inner, lambda inner: {"numbers": inner}, lambda inner: (threading.Lock(), inner), Row)
WIDTH = 3
BAD, LARGE = 1, 2


def numbers_in(value):
    if isinstance(value, dict | tuple):
        return numbers_in(value["numbers" if isinstance(value, dict) else 1])
    return numbers_in(value.numbers) if hasattr(value, "numbers") else value


class UntidyModel:
    """It changes its items, reuses its output buffer, has little device memory, and refuses some items."""

    def __init__(self, seed, size):
        draw = random.Random(seed)
        self.output = [draw.choice(BUFFERS)([0] * WIDTH) for _ in range(size)]
        self.wrap = draw.choice(WRAPPERS)
        self.returns_errors = draw.random() < 0.5
        self.capacity = draw.randint(1, size + 2)
        self.tensors = weakref.WeakSet()

    def allocate(self, count):
        tensors = []
        for _ in range(count):
            if len(self.tensors) >= self.capacity:
                raise MemoryError
            tensors.append(Picture(None))
            self.tensors.add(tensors[-1])
        return tensors

    def __call__(self, items):
        tensors = []
        results = []
        for numbers, row in zip(map(numbers_in, items), self.output, strict=False):
            for at in range(1, WIDTH):
                numbers[at] += 1
                row[at] = int(numbers[at]) * 2
            try:
                tensors += self.allocate(100 if numbers[0] == LARGE else 1)
            except MemoryError as error:
                raise RuntimeError("out of device memory") from error
            try:
                1 / (int(numbers[0]) - BAD)
                results.append(self.wrap(row))
            except ZeroDivisionError as error:
                if not self.returns_errors:
                    raise
                results.append(error)
        return results


def random_items(seed, count):
    draw = random.Random(seed)
    rows = [[draw.choice([0, 0, 0, 0, BAD, LARGE]), *draw.sample(range(100), WIDTH - 1)] for _ in range(count)]
    return [draw.choice([*WRAPPERS, Picture])(draw.choice(WRAPPERS)(draw.choice(BUFFERS)(row))) for row in rows]


def shown(value):
    return repr(value) if isinstance(value, Exception) else list(numbers_in(value))


def unbatched(model, item):
    try:
        return model([item])[0]
    except (RuntimeError, ZeroDivisionError) as error:
        return error


def test_each_caller_gets_what_an_unbatched_call_gives(together):
    for seed in range(25):
        size = 2 + seed % 5
        items, alone = random_items(seed, 2 * size), random_items(seed, 2 * size)
        expected = [shown(unbatched(UntidyModel(seed, size), item)) for item in alone]
        assert list(map(shown, together(UntidyModel(seed, size), items, size))) == expected, seed
        assert list(map(shown, items)) == list(map(shown, alone)), seed


class Client:
    def __init__(self):
        self.lock = threading.Lock()
        self.sent = []


def test_items_and_shared_results_keep_their_identity_through_a_split(together):
    kept = [Picture([1.0]), Picture({"user": "ada"}), (), Client(), Row("label")]
    cache = []

    def look_up(items):
        for _, client, shared, _ in items:
            client.sent.append(1)
            shared.append(1)
        if len(items) == len(kept):
            raise MemoryError
        return [(kept[at], vector) for at, _, _, vector in items]

    items = [(at, Client(), cache, [0.5]) for at in range(len(kept))]
    for (at, client, _, vector), result in zip(items, together(look_up, items), strict=True):
        assert list(map(id, result)) == [id(kept[at]), id(vector)]
        assert client.sent == [1, 1]
    assert len(cache) == 2 * len(kept)


@pytest.mark.parametrize(("copy", "item", "is_same"), [(None, [1], False), (False, [1, 1], True), (True, [], False)])
def test_the_option_chooses_the_copies(together, copy, item, is_same):
    output = [0.0]

    def model(items):
        for one in items:
            one.append(1)
        (_only,) = items
        return [output]

    first, _ = together(model, items := [[], []], copy=copy)
    assert (items[0], first is output) == (item, is_same)


@pytest.mark.parametrize(("copy", "first"), [(None, "a"), (True, "a"), (False, "c")])
def test_a_refilled_dict_is_copied(copy, first, caplog):
    output = {}

    @callboard.batched(copy=copy)
    def label(texts):
        output["label"] = texts[0]
        return [output]

    result, *_ = map(label, "abc")
    assert (result, caplog.text) == ({"label": first}, "")


class Plain:
    def __init__(self, **fields):
        vars(self).update(fields)


class Features(dict):
    pass


def fits_one(change):
    """Return a function that changes its items, and then runs out of memory unless it has only one."""

    def model(items):
        results = list(map(change, items))
        if len(items) > 1:
            raise MemoryError
        return results

    return model


def count(item, name="_calls"):
    setattr(item, name, getattr(item, name, 0) + 1)
    return getattr(item, name)


def shrink(image):
    image.thumbnail((image.width // 5, image.height // 5))  # this decodes a JPEG at a lower scale, unless it is loaded
    return image.format, image.tobytes()


def turn(image):
    image.paste(image.rotate(30))
    return image.tobytes()


def photo(file):
    Image.linear_gradient("L").save(file, "JPEG")
    return Image.open(file)


CHANGES = {
    "private attribute": (lambda _: Plain(_calls=0), count),
    "no attribute": (lambda _: Plain(), count),
    "subclass of dict": (lambda _: Features(text="a"), lambda item: item.pop("text", None)),
    "path": (lambda path: path.with_name("same"), str),
    "stream": (lambda _: io.BytesIO(b"text"), lambda item: item.read()),
    "image": (lambda _: Image.linear_gradient("L"), turn),
    "image in an object": (lambda _: Plain(image=Image.linear_gradient("L")), lambda item: shrink(item.image)),
    "image of a path": (photo, shrink),
    "image of a stream": (lambda _: photo(io.BytesIO()), shrink),
}


@pytest.mark.parametrize("kind", CHANGES)
def test_a_split_does_not_change_an_item_twice(together, kind, tmp_path, caplog):
    make, change = CHANGES[kind]
    alone, *items = [make(tmp_path / name) for name in "abcde"]
    assert together(fits_one(change), items) == [change(alone)] * 4
    assert not caplog.text


@pytest.mark.parametrize(
    ("make", "change", "warnings"),
    [
        (lambda: Plain(_session=Plain(), views=0), lambda row: count(row, "views"), 1),
        (lambda: Plain(_session=Plain(), tags=[]), lambda row: row.tags.append("seen"), 1),
        (lambda: Plain(_session=Plain(), tags=[]), count, 1),
        (lambda: Plain(_session=Plain(), tags=[]), lambda row: count(row._session), 0),
        (lambda: iter("text"), list, 1),
    ],
)
def test_a_change_that_a_split_cannot_undo_gets_a_warning(together, make, change, warnings, caplog):
    together(fits_one(change), [make(), make()])
    assert caplog.text.count("can't be restored") == warnings


@dataclass
class Forwarding:
    fields: dict

    def __getattr__(self, name):
        return self.fields[name]


class Pair(tuple):
    __slots__ = ()

    def __new__(cls, numbers, label="none"):
        return super().__new__(cls, (label, numbers))


class ReadOnly(dict):
    def refuse(self, *_):
        raise NotImplementedError

    __setitem__ = __copy__ = __reduce_ex__ = __iter__ = values = items = refuse


class Attributes(dict):
    def __init__(self, **fields):
        super().__init__(fields)
        self.__dict__ = self


class Mirrored(OrderedDict):
    def __setitem__(self, key, value):
        super().__setitem__(key, value)
        setattr(self, key, value)


@dataclass
class Hidden:
    __slots__ = ("__label", "numbers")
    numbers: list

    def __post_init__(self):
        self.__label = "kept"

    def label(self):
        return self.__label


class Scores(BaseModel):
    numbers: object
    label: str = "none"


class Embedding(msgspec.Struct, frozen=True):
    numbers: list
    label: str = "none"

    __copy__ = ReadOnly.refuse


class Lazy:
    def __getattribute__(self, name):
        raise NotImplementedError(name)


RESULTS = {
    "__getattr__": (lambda numbers: Forwarding({"numbers": numbers}), lambda one: one.numbers),
    "tuple with a constructor": (Pair, tuple),
    "named tuple": (namedtuple("Named", "numbers"), lambda one: one.numbers),  # noqa: PYI024
    "tuple of C": (lambda numbers: time.struct_time([numbers] * 9), lambda one: one.tm_year),
    "read-only dict": (lambda numbers: ReadOnly(numbers=numbers), lambda one: one["numbers"]),
    "dict of attributes": (lambda numbers: Attributes(numbers=numbers), lambda one: (one.numbers, vars(one) is one)),
    "dict with attributes": (lambda numbers: Mirrored(numbers=numbers), lambda one: (one.numbers, list(one.items()))),
    "defaultdict": (lambda numbers: defaultdict(int, numbers=numbers), lambda one: (one["numbers"], one["other"])),
    "deque": (lambda numbers: deque([numbers], 3), lambda one: (one[0], one.maxlen)),
    "namespace": (lambda numbers: SimpleNamespace(numbers=numbers), vars),
    "private slot": (Hidden, lambda one: (one.numbers, one.label())),
    "pydantic": (lambda numbers: Scores(numbers=numbers), lambda one: one.model_dump(exclude_unset=True)),
    "msgspec": (Embedding, msgspec.structs.astuple),
    "beside a proxy": (lambda numbers: [Lazy(), numbers], lambda one: one[1]),
}


@pytest.mark.parametrize("kind", RESULTS)
def test_a_result_of_any_class_gets_its_own_numbers_and_is_otherwise_the_same(kind):
    wrap, read = RESULTS[kind]
    output = [0]

    @callboard.batched
    def model(numbers):
        output[0] = numbers[0]
        return [wrap(output)]

    results = [model(1), model(2)]
    assert [(type(one), read(one)) for one in results] == [(type(one), read(one)) for one in (wrap([1]), wrap([2]))]


def test_an_item_is_saved_and_restored_without_its_own_methods(together, caplog):
    class Guarded(dict):
        __getattr__ = __iter__ = keys = values = clear = update = ReadOnly.refuse

    items = [(Guarded(text="a"), ReadOnly(text="a"), Lazy()) for _ in range(2)]
    assert together(fits_one(lambda item: item[0].pop("text")), items) == ["a", "a"]
    assert not caplog.text


@pytest.mark.parametrize("kept", ["list of results", "result", "part", "numbers"])
def test_plain_numbers_are_copied_at_whichever_depth_the_function_keeps_them(together, kept):
    path = {"list of results": [], "result": [0], "part": [0, "spans"], "numbers": [0, "spans", 0]}[kept]
    state = {}

    def model(numbers):
        holder, key = (root := [[{"spans": [[0]]}]]), 0
        for step in path:
            holder, key = holder[key], step
        holder[key] = state.setdefault("kept", holder[key])
        root[0][0]["spans"][0][0] = numbers[0]
        return root[0]

    assert together(model, [1, 2, 3], 1) == [{"spans": [[number]]} for number in (1, 2, 3)]


def test_results_that_share_new_numbers_get_their_own(together):
    def model(texts):
        numbers = [0.5]
        return [{"numbers": numbers} for _ in texts]

    first, second = together(model, "ab")
    assert first["numbers"] is not second["numbers"]


def test_no_function_is_called_for_each_part_of_plain_items_and_results():
    def tag(documents):
        return [[{"word": one["word"], "span": [0, 1]} for one in document] for document in documents]

    def calls(words):
        events = []
        function = BatchFunction(tag, BatchOptions("tag", 2, 0.0, split_on_error=True))
        batch = [Request([{"word": "a", "span": [0, 1]} for _ in range(words)], 0.0, list) for _ in range(2)]
        sys.setprofile(lambda _frame, event, _: events.append(event))
        try:
            contextvars.Context().run(function.call, batch)
        finally:
            sys.setprofile(None)
        return events.count("call")

    calls(1)
    assert calls(100) == calls(2)


def test_a_reused_canvas_is_copied():
    canvas = Image.new("L", (1, 1))
    canvas.title = "chart"
    draw = callboard.batched(lambda shades: [canvas.putpixel((0, 0), shades[0]) or canvas])
    assert [(one.tobytes(), one.title) for one in [draw(1), draw(2)]] == [(b"\1", "chart"), (b"\2", "chart")]


def test_an_object_gets_its_own_row_of_a_reused_buffer():
    output = memoryview(bytearray(2))

    @callboard.batched
    def model(numbers):
        output[0] = numbers[0]
        return [Picture(output[:1])]

    assert list(map(shown, [model(1), model(2)])) == [[1], [2]]


REFILLED = {
    "list": (list, lambda one, text: one.__setitem__(slice(None), [text])),
    "set": (set, lambda one, text: one.clear() or one.add(text)),
    "nested": (lambda: ("label", {"all": {}}), lambda one, text: one[1]["all"].update(label=text)),
    "defaultdict": (lambda: defaultdict(list), lambda one, text: one.update(label=text)),
    "namespace": (SimpleNamespace, lambda one, text: setattr(one, "label", text)),
    "dataclass": (lambda: Hidden(0), lambda one, text: setattr(one, "numbers", text)),
    "pydantic": (lambda: Scores(numbers=0), lambda one, text: setattr(one, "label", text)),
}


@pytest.mark.parametrize("kind", REFILLED)
def test_each_caller_keeps_its_result_when_the_next_call_refills_it(together, kind, caplog):
    make, fill = REFILLED[kind]
    rows = [make(), make()]

    def label(texts, rows=rows):
        return [fill(row, text) or row for row, text in zip(rows, texts, strict=True)]

    assert together(label, "abcd", 2) == label("abcd", [make() for _ in range(4)])
    assert not caplog.text


@pytest.mark.parametrize(("texts", "is_copied"), [("abc", True), ("aaa", False)])
def test_an_object_without_equality_is_copied_once_the_function_has_overwritten_it(texts, is_copied, caplog):
    output = Picture({})

    @callboard.batched
    def label(texts):
        output.numbers["labels"] = list(texts)
        return [output]

    _, second, third = map(label, texts)
    assert [second.numbers["labels"], third.numbers["labels"]] == [[texts[1]], [texts[2]]]
    assert (third is not output, caplog.text.count("set copy=True")) == (is_copied, is_copied)


def test_items_that_all_get_one_refilled_dict_are_called_alone(together, caplog):
    sizes = []

    def label(texts):
        sizes.append(len(texts))
        row = {}
        return [KeyError(text) if text == "b" else row.update(label=text) or row for text in texts]

    first, failed, *others = together(label, "abcd")
    assert ([first, *others], type(failed)) == ([{"label": text} for text in "acd"], KeyError)
    assert (sizes, caplog.text.count("called again for each alone")) == ([4, 1, 1, 1, 1], 1)


@pytest.mark.parametrize(
    ("result", "options", "calls", "warnings"),
    [
        (Picture(1), {}, 3, 1),
        ([], {}, 3, 1),
        (Row(1), {}, 1, 0),
        ({"label": "b"}, {"copy": False}, 1, 0),
        ({"label": "b"}, {"split_on_error": False}, 1, 1),
    ],
)
def test_one_result_for_all_items_repeats_the_call_only_if_it_is_mutable_and_that_is_allowed(
    together, result, options, calls, warnings, caplog
):
    batches = []
    assert together(lambda texts: batches.append(texts) or [result] * len(texts), "ab", **options) == [result] * 2
    assert (len(batches), caplog.text.count("for every item")) == (calls, warnings)


def test_a_list_for_each_kind_of_value_is_not_taken_for_two_results(together, caplog):
    def classify(texts):
        return list(texts), [0.5] * len(texts)

    assert all("returned a tuple of 2" in str(error) for error in together(classify, "abcd", 2))
    assert together(lambda texts: tuple([text, 0.5] for text in texts), "abcd", 2) == [[one, 0.5] for one in "abcd"]
    assert not caplog.text
    together(classify, "ab", split_on_error=False)
    assert "one for each kind of value" in caplog.text


def test_freeing_an_error_spares_the_generator_that_passed_it_on():
    def reader():
        try:
            int("text")
        except ValueError as error:
            yield error
        yield "alive"

    release_frames(next(reading := reader()))
    assert next(reading) == "alive"


def test_an_unused_function_is_freed_without_a_collection():
    model = Inverse()
    reference = weakref.ref(model)
    gc.disable()
    try:
        assert callboard.batched(model)(2) == 0.5
        del model
        assert reference() is None
    finally:
        gc.enable()


@pytest.mark.parametrize(
    ("timeouts", "call_s", "ends", "free"),
    [
        (0, 2, False, [True, True, True]),
        (0, 0.5, False, [False, False, False]),
        (0, 6, True, [True, True, True]),
        (0, 4, True, [False, False, False]),
        (1, 9, False, [False, True, True]),
        (FREE_TIMEOUTS_MAX, 9, False, [False, False, False]),
    ],
)
def test_a_timeout_is_free_after_a_long_wait_for_the_items_of_others(timeouts, call_s, ends, free):
    queue = BatchQueue(BatchOptions("model", size=2, wait_s=0, split_on_error=True))
    callers = [Caller(timeouts) for _ in range(3)]
    for caller in callers:
        queue.add(Request(None, 0, list, caller))
    assert len(queue.take(0)) == (1 if timeouts else 2)
    if ends:
        queue.finish([1, 2], call_s)
    assert [caller.is_timeout_free(10, call_s) for caller in callers] == free


@pytest.mark.parametrize(("wait_s", "is_free"), [(10, True), (2, True), (0.5, False)])
def test_a_timeout_is_free_if_it_crosses_the_snooze_of_a_job_behind_a_hung_call(wait_s, is_free):
    queue = BatchQueue(BatchOptions("model", size=1, wait_s=0, split_on_error=True))
    hung, behind = (Request(None, 0, list, Caller()) for _ in range(2))
    queue.add(hung)
    queue.take(0)
    queue.add(behind)
    queue.give_up(wait_s)
    assert isinstance(behind.outcome, callboard.Snooze)
    queue.withdraw(behind, wait_s)
    assert behind.caller.is_timeout_free(10, wait_s) == is_free
