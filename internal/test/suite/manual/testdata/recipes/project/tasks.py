import subprocess

import celery
from celery.signals import after_task_publish

app = celery.Celery(broker="memory://")
app.conf.beat_schedule = {"report": {"task": "report", "schedule": 0.1}}


@after_task_publish.connect
def published(**_: object) -> None:
    subprocess.check_call(["work", "schedule"])
