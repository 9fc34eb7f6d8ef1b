"""`callboard celery check` follows names as Python does, and reports what would fail only when it runs."""

from __future__ import annotations

import pytest

from callboard.celery import Task
from callboard.celery.check.findings import with_problems
from callboard.celery.check.project import check_path
from callboard.celery.exceptions import Unsupported

APP = "from celery import Celery, chain, group\napp = Celery('proj')\n@app.task\ndef add(): ...\n"
BOUND = "@app.task(bind=True)\ndef f(self):\n    "


@pytest.fixture
def scan(tmp_path):
    def of(files):
        for name, text in files.items():
            path = tmp_path / f"{name}.py"
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_text(text)
        report = check_path(tmp_path)
        assert not report.unread
        return report

    return of


def refused(report):
    return [one.what for one in report.findings if one.treatment == "refused"]


@pytest.mark.parametrize(
    "code",
    [
        "def price_of(app): return app.price",
        "def f():\n    app = shop()\n    return app.price",
        "def f():\n    for app in apps: app.price",
        "def f():\n    with shop() as app: app.price",
        "def f():\n    from flask import current_app as app\n    app.price",
        "def f(app):\n    def g(): app.price",
        "[app.price for app in apps]",
        "lambda app: app.price",
        "class Shop:\n    app = shop()\n    price = app.price",
        "def make():\n    made = Celery()\ndef other(made): made.price",
        "app.price = 3\napp.price",
        "class Mine(Celery):\n    def price(self): ...\nMine().price()",
        "def f():\n    result = add.delay()\n    result = result.get()\n    result.price",
        "add.delay().get().price",
        "group(add.s())().completed_count()",
        "chain(add.s(), add.s()).tasks",
        "if hasattr(app, 'price'): app.price",
        "@app.task(bind=False)\ndef f(order): order.price",
        "@app.task(bind=True, price=3)\ndef f(self): self.price",
        f"{BOUND}def inner(self): self.price",
        f"{BOUND}self.request.id, self.request.retries, self.name, self.update_state(state='X'), self.app.conf.mine",
        f"{BOUND}self.request.tenant\nf.apply_async(headers={{'tenant': 1}})",
        "class Base(app.Task):\n    def price(self): ...\n@app.task(bind=True, base=Base)\ndef f(self): self.price()",
        "from other import Base\n@app.task(bind=True, base=Base)\ndef f(self): self.price()",
        "from typing import TYPE_CHECKING\nif TYPE_CHECKING:\n    from celery.worker.request import Request",
        f"{BOUND}self.request.task, self.request.argsrepr, self.app.oid, self.app.log, app.control.inspect().active()",
        "add.delay_on_commit(1)",
        "group(add.s())().save()\nadd.delay().collect()",
        "add.assert_called_once(), add.call_count, add.delay.return_value, add.__wrapped__",
        "mock.patch('celery.current_task.request')",
        "pool.apply_async(f, callback=g)",
    ],
)
def test_project_names_are_not_mistaken_for_celerys(scan, code):
    assert refused(scan({"proj": f"{APP}{code}\n"})) == []


@pytest.mark.parametrize(
    ("code", "what"),
    [
        ("def f(): app.amqp", "app.amqp"),
        ("class Shop:\n    app = shop()\n    def f(self): app.amqp", "app.amqp"),
        ("def f(app=app.amqp): ...", "app.amqp"),
        ("late = None\ndef make():\n    global late\n    late = Celery()\ndef f(): late.amqp", "app.amqp"),
        ("def f(one: Celery): one.amqp", "app.amqp"),
        ("@app.on_after_configure.connect\ndef f(sender, **_): sender.amqp", "app.amqp"),
        ("app.control.inspect().memdump()", "inspect.memdump"),
        (f"{BOUND}self.request.chain = None", "self.request.chain = ..."),
        ("from celery.schedules import crontab\nclass Odd(crontab):\n    def is_due(self): ...", "Odd.is_due"),
        ("from celery import current_app\ncurrent_app._get_current_object().amqp", "app.amqp"),
        ("app.steps['worker'].add(Probe)", "app.steps"),
        ("app.worker_main([])", "app.worker_main"),
        ("control = app.control\ncontrol.add_consumer('q')", "app.control.add_consumer"),
        (f"{BOUND}self.start_strategy()", "self.start_strategy"),
        (f"{BOUND}self.app.control.broadcast('x')", "app.control.broadcast"),
        (f"{BOUND}self.request.tenant", "self.request.tenant"),
        ("class Base(app.Task):\n    def on_failure(self, *_): self.backend.mark()", "self.backend"),
        ("class Base(app.Task):\n    serializer = 'pickle'", "Task.serializer"),
        ("from celery import current_task\ncurrent_task.request.tenant", "self.request.tenant"),
        ("app.tasks['x'].start_strategy()", "task.start_strategy"),
        ("(add.s() | add.s()).stamp(x=1)", "signature.stamp"),
        ("add.s().set(exchange='x')", "set(exchange=...)"),
        ("def f():\n    result = add.delay()\n    result.no_such()", "result.no_such"),
        ("group(add.s()).apply_async().no_such()", "result.no_such"),
        ("app.GroupResult.no_such('1')", "app.GroupResult.no_such"),
        ("app.autodiscover_tasks(no_such=1)", "autodiscover_tasks(no_such=...)"),
        ("import celery\ncelery.platforms.signals", "celery.platforms"),
        ("app.config_from_object({'task_serializer': 'pickle'})", "task_serializer"),
        ("flask.config.from_mapping(CELERY=dict(task_serializer='pickle'))", "task_serializer"),
        ("CELERY_TASK_SERIALIZER: str = 'pickle'", "CELERY_TASK_SERIALIZER"),
    ],
)
def test_code_that_would_fail_at_runtime_is_reported(scan, code, what):
    assert refused(scan({"proj": f"{APP}{code}\n"})) == [what]


@pytest.mark.parametrize(
    ("code", "expected"),
    [
        ("add.apply_async(count_down=3, countdown=3, other=None)", ["apply_async(count_down=...)"]),
        ("add.s().set(immutable=True, queu='q')", ["set(queu=...)"]),
        ("@app.task(max_retry=3, price=1)\ndef f(): ...", ["@task(max_retry=...)"]),
        (f"{BOUND}self.retry(exc=e, headers={{}}, priority=1)", ["retry(priority=...)"]),
        (f"{BOUND}self.add_to_chord(add.s())", ["self.add_to_chord"]),
        ("CELERY_RESULT_BACKEND = 'django-db'", ["CELERY_RESULT_BACKEND"]),
        ("app.conf.broker_transport_options = json.loads(given)", ["broker_transport_options"]),
        ("Celery(task_cls='a.B')\napp.conf.task_store_eager_result = False\npool.apply_async(f, callback=g)", []),
    ],
)
def test_code_with_no_or_a_different_effect_is_reported(scan, code, expected):
    assert [one.what for one in scan({"proj": f"{APP}{code}\n"}).findings if one.treatment == "differs"] == expected


def test_lazy_chord_addition_is_reported(scan):
    assert "add_to_chord(lazy=...)" in refused(scan({"proj": f"{APP}{BOUND}self.add_to_chord(add.s(), lazy=True)\n"}))


def test_supported_names_come_from_the_classes(scan, monkeypatch):
    def gone(_self):
        raise Unsupported("use another")

    gone.__module__ = Task.__module__
    monkeypatch.setattr(Task, "brand_new", lambda _self: 1, raising=False)
    monkeypatch.setattr(Task, "delay", gone)
    found = scan({"proj": f"{APP}add.brand_new()\nadd.delay()\n"}).findings
    assert [(one.what, one.note) for one in found] == [("task.delay", "use another")]


@pytest.mark.parametrize(
    ("made", "used"),
    [
        ("job = app.task(acks_late=True)", "@job"),
        ("job = functools.partial(app.task, bind=True)", "@job(name='x')"),
        ("def job(function): return app.task(function)", "@job"),
        ("def job(**options): return app.task(base=Base, **options)", "@job(name='x')"),
        ("def job(*args, **options): return app.task(*args, **options)", "@job"),
        ("def job(*args, **options): return app.task(*args, **options)", "@job()"),
        (
            (
                "def job(name):\n    def decorate(function):\n        @app.task(name=name)\n        @wraps(function)\n"
                "        def inner(*args): return function(*args)\n        return inner\n    return decorate"
            ),
            "@job('x')",
        ),
        (
            (
                "def job(function=None):\n    def decorate(function): return app.task(function)\n"
                "    return decorate(function) if function else decorate"
            ),
            "@job()",
        ),
        (
            (
                "class Jobs:\n    def __init__(self): self.app = Celery()\n"
                "    def add(self, f): return self.app.task(f)\n"
                "job = Jobs()"
            ),
            "@job.add",
        ),
    ],
)
def test_a_projects_own_decorator_makes_tasks_in_modules_without_a_word_of_it(scan, made, used):
    report = scan(
        {
            "src/proj/__init__": "",
            "src/proj/base": f"from celery import Celery\napp = Celery()\n{made}\n",
            "src/proj/tools/__init__": "from ..base import *\n",
            "src/proj/mail": f"from proj.tools import (\n    job,\n)\n"
            f"@other\n{used}\ndef send(): ...\n@other\ndef no(): ...\n",
        }
    )
    assert [task.name for task in report.tasks] == ["send"]


def test_a_task_has_the_problems_of_its_decorator_and_class(scan):
    report = scan(
        {
            "base": f"{APP}class Base(app.Task):\n    def on_failure(self): self.backend\n"
            "def job(**options): return app.task(bind=True, **options)\n"
            "def old(function): return app.task(function, serializer='pickle')\n",
            "mail": "import base\n@base.job()\ndef good(self): ...\n@base.job()\ndef own(self): self.backend\n"
            "@base.job(base=base.Base)\ndef derived(self): ...\n@base.old\ndef decorated(): ...\n"
            "@base.job(exchange='x')\ndef option(self): ...\n",
        }
    )
    assert [task.name for task in with_problems(report.tasks, report.findings)] == [
        "own",
        "derived",
        "decorated",
        "option",
    ]


def test_classes_and_calls_make_tasks(scan):
    report = scan({"proj": f"{APP}class Mail(app.Task):\n    def run(self): ...\ndef f(): ...\nlater = app.task(f)\n"})
    assert sorted(task.name for task in report.tasks) == ["Mail", "add", "later"]


def test_a_module_named_celery_is_the_projects_own(scan):
    report = scan({"celery": APP, "tasks": "from .celery import app\n@app.task\ndef one(): ...\n"})
    assert (len(report.tasks), refused(report)) == (2, [])


def test_migrated_project_is_read_and_celery_leftovers_are_reported(scan):
    report = scan(
        {
            "proj": "from callboard import celery\napp = celery.Celery()\n@app.task\ndef one(): app.amqp\n",
            "tasks": "from callboard.celery import shared_task\n@shared_task\ndef two(): ...\nimport celery.signals\n",
            "test_it": "pytest_plugins = ['celery.contrib.pytest']\nmock.patch('celery.app.task.Task.delay')\n",
        }
    )
    assert len(report.tasks) == 2
    assert [(one.treatment, one.what) for one in report.findings] == [
        ("refused", "app.amqp"),
        ("refused", "import celery"),
        ("differs", "'celery.contrib.pytest'"),
        ("differs", "'celery.app.task.Task.delay'"),
    ]


def test_long_chains_of_names_end(scan):
    steps = "".join(f"a{number + 1} = a{number}\n" for number in reversed(range(1500)))
    assert refused(scan({"proj": f"{APP}{steps}a0 = a1500\nadd.s(){'.clone()' * 300}\napp.amqp\n"})) == ["app.amqp"]
