"""The node's app for `tools/celery-broker-suite`, with the settings of Celery's test worker."""

from celery import Celery
from t.integration.tasks import ClassBasedAutoRetryTask

app = Celery("celery.tests", broker="callboard://", backend="callboard://", include=["celery.contrib.testing.tasks"])
app.conf.update(result_extended=True, timezone="UTC", worker_concurrency=4)
app.register_task(ClassBasedAutoRetryTask)
