"""Mistakes in setting up an app get an error or one warning, from its node and from commands that import it."""

import pytest
from clikit import Place

pytestmark = pytest.mark.slow

KEY = "k" * 32
JOB = "import callboard\n@callboard.job\ndef {}(): pass\n"
DOTENV = "import dotenv\ndotenv.load_dotenv('.env')\n"
DECORATED = """
import functools
import callboard

def wrapping(function):
    return functools.wraps(function)(lambda: function())

def bare(function):
    if function is None:
        unset = 1  # so the closure has an empty cell
    return lambda: function() or unset

def noted(job):
    job.owner = "billing"
    return job

@noted
@callboard.job
def returned(): pass

@callboard.job
@wrapping
def below(): pass

@callboard.job(name="other_name")
@callboard.job
def stacked(): pass

def plain(): pass
registered = callboard.job(wrapping(plain))
alias = wrapping(below)
"""
ABOVE = """
@wrapping
@callboard.job(cron="@daily")
def above(): pass

@bare
@functools.cache
@callboard.job
async def twice_above(): pass
"""


@pytest.fixture
def place(tmp_path):
    return Place(tmp_path)


def write(place, files):
    for name, text in files.items():
        (place.folder / name).parent.mkdir(parents=True, exist_ok=True)
        (place.folder / name).write_text(text)


def warnings_of_push(place, *args, **env):
    done = place.run("push", "mail", *args, **env)
    assert done.code == 0, done
    return done.err.splitlines()


@pytest.mark.parametrize(
    ("code", "how"),
    [
        (DOTENV, "it sets CALLBOARD_STORE"),
        ("callboard.configure('sqlite:///orders.db')", "callboard.configure"),
    ],
)
def test_a_store_named_at_import_is_compared_with_the_commands(place, code, how):
    write(place, {"app.py": JOB.format("mail") + code, ".env": "CALLBOARD_STORE=sqlite:///orders.db"})
    (warning,) = warnings_of_push(place, "--app", "app", "--store", "sqlite:///callboard.db")
    assert how in warning
    assert "orders.db" in warning
    assert "callboard.db" in warning
    assert warnings_of_push(place, "--app", "app", "--env-file", ".env") == []
    assert warnings_of_push(place, "--app", "app", "--store", "sqlite:///./orders.db") == []


def test_a_second_store_and_a_flag_over_the_environment_are_no_mistakes(place):
    write(place, {"app.py": JOB.format("mail") + "billing = callboard.connect('sqlite:///billing.db')"})
    assert warnings_of_push(place, "--app", "app", "--store", "sqlite:///a.db", CALLBOARD_STORE="sqlite:///b.db") == []


@pytest.mark.parametrize(
    "command", [("push", "mail"), ("node", "--start-method", "fork"), ("node", "--start-method", "spawn")]
)
def test_only_decorators_above_the_job_are_refused(place, command):
    write(place, {"app.py": DECORATED + ABOVE + JOB.format("mail")})
    done = place.run(*command, "--app", "app")
    assert done.code
    assert "wraps app.above, app.twice_above, and nodes would skip it" in done.out + done.err


def test_decorators_that_nodes_do_not_skip_are_accepted(place):
    write(place, {"app.py": DECORATED + JOB.format("mail")})
    assert warnings_of_push(place, "--app", "app") == []


@pytest.mark.parametrize("pattern", ["store.*.jobs", "*.*.jobs", "store.*.jo*"])
def test_a_pattern_imports_only_what_matches(place, pattern):
    write(
        place,
        {
            "store/__init__.py": "",
            "store/mails/__init__.py": "",
            "store/mails/jobs.py": JOB.format("mail"),
            "store/mails/views.py": "raise SystemExit",
            "store/without_init/jobs/__init__.py": JOB.format("pack"),
            "store/admin/__init__.py": "raise SystemExit",
            "store/too/deep/jobs.py": "raise SystemExit",
        },
    )
    assert "2 job(s): mail, pack" in place.run("doctor", "--app", pattern).out


@pytest.mark.parametrize(("pattern", "says"), [("store.*.tasks", "no module matches"), ("gone.*.jobs", "gone")])
def test_a_pattern_without_a_match_is_a_failed_import(place, pattern, says):
    write(place, {"store/__init__.py": "", "store/mails/jobs.py": ""})
    done = place.run("node", "--burst", "--app", pattern)
    assert done.code != 0
    assert says in done.err


def test_a_node_above_its_project_s_folder_removes_no_cron_entry(tmp_path):
    (tmp_path / "store").mkdir()
    project, above = Place(tmp_path / "store"), Place(tmp_path)
    write(project, {"store/__init__.py": "import callboard\n@callboard.job(cron='@yearly')\ndef bill(): pass"})
    flags = "--store", f"sqlite:///{tmp_path}/jobs.db"
    project.ok("node", "--burst", "--app", "store", *flags)
    done = above.run("node", "--burst", "--app", "store", *flags)
    assert "bill@yearly" in above.ok("schedule", "list", *flags)
    assert done.code != 0
    assert "is only a folder" in done.err


def test_a_folder_may_be_named_beside_the_module_that_imports_its_jobs(place):
    write(place, {"store/jobs.py": JOB.format("mail"), "app.py": "import store.jobs"})
    assert "1 job(s): mail" in place.run("doctor", "--app", "store", "--app", "app").out


def test_a_pattern_finds_jobs_in_every_folder_of_its_package(place):
    write(
        place,
        {
            "store/__init__.py": "__path__.append('plugins')",
            "plugins/mails/jobs.py": "import callboard\n@callboard.job\ndef mail(): pass",
        },
    )
    assert "1 job(s): mail" in place.run("doctor", "--app", "store.*.jobs").out


def test_a_recursive_pattern_is_refused(place):
    assert "one * for each level" in place.run("push", "mail", "--app", "store.**.jobs").err


@pytest.mark.parametrize("start_method", ["fork", "spawn"])
def test_a_node_logs_each_warning_once(place, start_method):
    write(
        place,
        {
            "store/mails/jobs.py": DOTENV + DECORATED + JOB.format("mail"),
            ".env": "CALLBOARD_STORE=sqlite:///orders.db",
            "node.env": f"CALLBOARD_PAYLOAD_KEY='{KEY}'",
        },
    )
    args = "--start-method", start_method, "--env-file", "node.env"
    args += "--store", "sqlite:///callboard.db"
    with place.node(*args, app="store.*.jobs") as node:
        place.ok("push", "mail", "--env-file", "node.env")
        place.until("the job has run", lambda _: place.ok("jobs", "--state", "completed").count("mail"))
    log = str(node.events + node.other)
    assert log.count("orders.db") == 1
