"""`callboard celery check` on what stands around the code: packages, commands, and files as people save them."""

from __future__ import annotations

import os

import pytest

from callboard.celery.check import modules
from callboard.celery.check.project import check_path
from callboard.celery.check.reading import FILE_MAX_BYTES

TASKS = "from celery import shared_task\n# Grüße\n@shared_task(bind=True)\ndef one(self): self.backend\n"
NODE = "write `callboard node --app shop.celery"


@pytest.fixture
def scan(tmp_path):
    def of(files):
        for name, text in files.items():
            (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
            (tmp_path / name).write_bytes(text if isinstance(text, bytes) else text.encode())
        return check_path(tmp_path)

    return of


@pytest.mark.parametrize(
    ("name", "text", "expected"),
    [
        ("settings.py", "INSTALLED_APPS = ['shop', 'django_celery_results']", ["django_celery_results"]),
        ("settings.py", "APPS += ('django_celery_beat.apps.BeatConfig',)", ["django_celery_beat"]),
        ("settings.py", "INSTALLED_APPS.append('celery_progress')", ["celery_progress"]),
        ("views.py", "from celery_progress.backend import Progress, ProgressRecorder", ["celery_progress"]),
        ("views.py", "import redbeat", ["redbeat"]),
        ("views.py", "from celery_unheard_of import x", ["celery_unheard_of"]),
        (
            "views.py",
            "from sentry_sdk.integrations.celery import CeleryIntegration",
            ["sentry_sdk.integrations.celery"],
        ),
        ("views.py", "from kombu import Queue\nPLANTS = ['flower', 'celery']", []),
        ("celery_once/a.py", "import celery_once.b", []),
        (
            "requirements.txt",
            "celery[redis]==5.4\nFlower>=2 # ui\n# celery-once\nsunflower\ncelery-redbeat\n",
            ["Flower", "celery-redbeat"],
        ),
        ("requirements/prod.txt", "sentry-sdk[celery]\nsentry-sdk\ncelery-x==1\n", ["sentry-sdk", "celery-x"]),
        ("requirements.txt", "flower==2\r\n".encode("utf-16"), ["flower"]),
        (
            "pyproject.toml",
            'dependencies = ["celery", "django-celery-beat>=2"]\nflower = "^2"',
            ["django-celery-beat", "flower"],
        ),
        ("setup.cfg", "install_requires =\n    celery_once\n", ["celery_once"]),
        ("setup.py", "setup(install_requires=['celery-singleton>=0.3'])", ["celery-singleton"]),
    ],
)
def test_packages_that_use_celery_are_named(scan, name, text, expected):
    assert [one.what for one in scan({name: text}).findings] == expected


@pytest.mark.parametrize(
    ("name", "text", "line", "remark"),
    [
        ("run.sh", "#!/bin/sh\nexec celery -A shop worker -Q media -c 4 >log\n", 2, f"{NODE} --queue media:4`"),
        ("mail.sh", "celery -A shop worker -Q büro\n", 1, f"{NODE} --queue b_+C3_+BCro:5`"),
        (
            "bin/start",
            "#!/bin/sh\r\ncelery \\\r\n  --app=shop.celery:app worker \\\r\n  -Q celery,mail\r\n",
            2,
            f"{NODE} --queue default=1,mail=1:5`",
        ),
        (
            "Procfile",
            "web: gunicorn\nworker: celery worker -B -A shop.celery.app -Psolo\n",
            2,
            f"{NODE} --queue default:1`",
        ),
        (
            "Dockerfile.worker",
            'CMD ["celery", "-A", "shop", "worker", "-P", "gevent"]\n',
            1,
            f"{NODE} --executor thread`",
        ),
        ("odd.sh", "# \0\ncelery -A shop beat\n", 2, "remove it"),
        ("compose.yaml", "  celery:\n    command: celery -A shop beat\n", 2, "remove it"),
        ("k8s/worker.yml", "command:\n  - celery\n  - -A\n  - shop\n  - worker\nimage: x\n", 2, f"{NODE}`"),
        ("k8s/worker.yml", 'command: ["celery"]\nargs: ["-A", "shop", "worker"]\n', 1, f"{NODE}`"),
        ("compose.yml", "command: >\n  celery -A shop worker\n  --concurrency 3\n", 2, f"{NODE} --queue default:3`"),
        (
            "a.service",
            "Description=the celery worker\nExecStart=${CELERY_BIN} -A $APP multi start w1\n",
            2,
            "each node",
        ),
        ("supervisord.conf", "[program:celery]\ncommand=/env/bin/celery -A shop flower\n", 2, "callboard web"),
        (".github/workflows/ci.yml", "run: python -m celery -A shop worker --time-limit=9", 1, "set task_time_limit"),
        ("manage.py", "run(['celery', '-A', 'shop', 'purge'])", 1, "callboard purge"),
        ("manage.py", "\nos.system(f'celery -A shop worker -l {level}')", 2, f"{NODE}`"),
    ],
)
def test_command_is_reported_with_its_replacement(scan, name, text, line, remark):
    (found,) = scan({name: text, "shop/celery.py": ""}).findings
    assert (found.treatment, found.line) == ("refused", line)
    assert remark in found.note


def test_prose_and_comments_are_no_commands(scan):
    assert (
        scan(
            {
                "run.sh": "# celery -A shop worker\necho 'celery worker starts'\npip install celery -U\n"
                "docker compose logs celery -f\n",
                "README.md": "celery -A shop worker",
                "NOTES": "celery -A shop worker",
            }
        ).findings
        == []
    )


@pytest.mark.parametrize(
    "data",
    [
        TASKS.encode("utf-8-sig"),
        TASKS.replace("\n", "\r\n").encode(),
        TASKS.replace("\n", "\r").encode(),
        ("# coding: latin-1\n" + TASKS.replace("\n# ", " # ")).encode("latin-1"),
    ],
)
def test_a_module_says_the_same_however_it_is_saved(scan, data):
    tasks, found, unread = scan({"tasks.py": data})
    assert ([task.name for task in tasks], unread) == (["one"], {})
    assert [(one.line, one.what) for one in found if one.treatment == "refused"] == [(4, "self.backend")]


@pytest.mark.parametrize(
    ("data", "cause"),
    [
        (TASKS.encode("utf-16"), "UTF-16"),
        (f"{TASKS}x = 'ü'".encode("latin-1"), "utf-8"),
        (f"{TASKS}def (", "line 5"),
        (f"{TASKS}\0", "null bytes"),
        (b"#" * (FILE_MAX_BYTES + 1), "more than 4 MiB"),
    ],
    ids=range(5),
)
def test_unreadable_file_is_named_with_the_cause(scan, data, cause):
    tasks, _, unread = scan({"bad.py": data, "good.py": TASKS})
    assert len(tasks) == 1
    assert cause in "".join(unread.values())


def test_environments_are_passed_over(scan):
    tasks, found, unread = scan(
        {
            "env/pyvenv.cfg": "",
            "env/bin/x": "celery -A x worker",
            "env/a.py": TASKS,
            "conda/conda-meta/history": "",
            "conda/a.py": TASKS,
            ".tox/a.py": TASKS,
        }
    )
    assert (tasks, found, unread) == ([], [], {})


@pytest.mark.linux
def test_links_and_pipes_end_and_are_named(scan, tmp_path):
    (tmp_path / "round").symlink_to(tmp_path)
    (tmp_path / "loop.py").symlink_to("loop.py")
    (tmp_path / "away").symlink_to(tmp_path.parent)
    os.mkfifo(tmp_path / "pipe.py")
    tasks, _, unread = scan({"tasks.py": TASKS})
    assert len(tasks) == 1
    assert sorted(unread) == [str(tmp_path / name) for name in ("away", "loop.py", "pipe.py")]


def test_only_what_concerns_celery_is_parsed(scan, monkeypatch):
    parsed, tree_of = [], modules.tree_of
    monkeypatch.setattr(modules, "tree_of", lambda source: parsed.append(source.name) or tree_of(source))
    scan(
        {
            "tasks.py": TASKS,
            "models.py": "from tasks import one\nclass Order:\n    def pay(self): return one.delay()\n",
            "views.py": "from models import Order\n",
            "other.py": "import os\n",
        }
    )
    assert parsed == ["tasks", "models"]
