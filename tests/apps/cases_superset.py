"""Superset: asynchronous queries of SQL Lab, and alerts that a beat entry schedules. It requires msgpack 1.0."""

import os
import secrets
import time

import pytest
import requests
from appkit import SITE, SLOTS, MailServer, Node, WebServer, eventually, failed_when_idle, locked, serving, sql
from superset.app import create_app

API = f"{SITE}/api/v1"
LOGIN = {"username": "admin", "password": "only for tests"}


@pytest.fixture(scope="module", autouse=True)
def node():
    sql("CREATE TABLE ledger (n int); CREATE TABLE gate (n int)")
    with Node(
        f"callboard node --celery superset.tasks.celery_app:app --beat --queue celery:{SLOTS}",
        f"celery --app=superset.tasks.celery_app:app worker --pool=prefork -O fair -B -c {SLOTS}",
    ) as started:
        yield started


@pytest.fixture(scope="module")
def api():
    app = create_app()
    with app.app_context():
        users = app.appbuilder.sm
        users.add_user(first_name="A", last_name="Dmin", email="admin@bi.test", role=users.find_role("Admin"), **LOGIN)
    with serving(WebServer(app)), requests.Session() as session:
        token = create(session, "security/login", **LOGIN, provider="db")["access_token"]
        session.headers["Authorization"] = f"Bearer {token}"
        create(
            session,
            "database/",
            database_name="own",
            sqlalchemy_uri=os.environ["APP_DATABASE"],
            allow_run_async=True,
            allow_dml=True,
        )
        yield session


def create(api, path: str, **fields) -> dict:
    answer = api.post(f"{API}/{path}", json=fields)
    assert answer.ok, answer.text
    return answer.json()


def start_query(api, text: str) -> int:
    return create(
        api, "sqllab/execute/", database_id=1, sql=text, runAsync=True, schema="public", client_id=secrets.token_hex(5)
    )["query"]["serverId"]


def rows_or_error(api, query_id: int):
    ((key, error),) = eventually(
        lambda: sql(
            "SELECT results_key, error_message FROM query WHERE id = %s AND status IN ('success', 'failed')", query_id
        ),
        "the query's end",
    )
    return error or api.get(f"{API}/sqllab/results/?q=(key:'{key}')").json()["data"]


def test_queries_give_their_rows_or_their_error(api):
    queries = [start_query(api, f"SELECT {number} * 2 AS n") for number in range(8)]
    assert [rows_or_error(api, one) for one in queries] == [[{"n": number * 2}] for number in range(8)]
    assert '"nowhere" does not exist' in rows_or_error(api, start_query(api, "SELECT * FROM nowhere"))


def test_a_deploy_waits_for_a_query(api, node):
    with node.terminated_at_write_to("gate"):
        query = start_query(api, "INSERT INTO gate VALUES (7); SELECT n FROM gate")
    assert rows_or_error(api, query) == [{"n": 7}]


def test_after_a_kill_a_users_insert_is_not_repeated(api, node):
    with node.killed_at_write_to("gate"):
        start_query(api, "INSERT INTO ledger VALUES (1); COMMIT; INSERT INTO gate VALUES (1)")
    assert failed_when_idle() == ["sql_lab.get_sql_results"]
    assert sql("SELECT n FROM ledger") == [(1,)]
    assert rows_or_error(api, start_query(api, "SELECT 1 AS n")) == [{"n": 1}]


def test_each_alert_is_sent_once_though_all_slots_are_busy_at_its_minute(api):
    """Superset looks for alerts 30 s around the tick's time, which it derives from `request.expires`."""
    dashboard = create(api, "dashboard/", dashboard_title="Sales")["id"]
    with serving(MailServer()) as mail:
        with locked("gate") as waiting:
            for _ in range(SLOTS):
                start_query(api, "INSERT INTO gate VALUES (1)")
            eventually(lambda: len(waiting()) == SLOTS, "all slots are busy")
            first_s = (time.time() + 80) // 60 * 60
            for name, due in (("first", time.gmtime(first_s)), ("second", time.gmtime(first_s + 60))):
                create(
                    api,
                    "report/",
                    type="Alert",
                    name=name,
                    crontab=f"{due.tm_min} {due.tm_hour} * * *",
                    timezone="UTC",
                    dashboard=dashboard,
                    database=1,
                    sql="SELECT 1",
                    validator_type="not null",
                    owners=[1],
                    working_timeout=600,
                    creation_method="alerts_reports",
                    recipients=[{"type": "Email", "recipient_config_json": {"target": f"{name}@bi.test"}}],
                )
            eventually(lambda: time.time() > first_s + 40, "the first alert is overdue")
        eventually(lambda: "second@bi.test" in mail.recipients, "the second alert")
        assert "reports.execute" not in failed_when_idle()
    assert sorted(mail.recipients) == ["first@bi.test", "second@bi.test"]
