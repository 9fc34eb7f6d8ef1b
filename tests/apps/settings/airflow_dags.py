"""The DAGs of Airflow's cases. Their tasks write to the table `ledger`."""

import os
from datetime import timedelta

import psycopg
from airflow.sdk import DAG, task


def record(text: str) -> None:
    with psycopg.connect(os.environ["APP_DATABASE"]) as connection:
        connection.execute("INSERT INTO ledger VALUES (%s)", [text])


@task.bash
def shell():
    return "echo from-the-shell"


@task
def square(number):
    print("squaring", number)
    return number * number


@task
def total(numbers):
    record(f"total {sum(numbers)}")


@task(retries=1, retry_delay=timedelta(seconds=1))
def write(ti=None):
    record(f"{ti.run_id} {ti.try_number}")


with DAG("squares", schedule=None):
    _ = shell() >> total(square.expand(number=[1, 2, 3]))

with DAG("write", schedule=None):
    write()
