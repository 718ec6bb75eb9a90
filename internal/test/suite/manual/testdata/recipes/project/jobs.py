import os
import urllib.request

import celery
from celery.signals import worker_ready

os.makedirs("queue", exist_ok=True)
os.makedirs("outbox", exist_ok=True)
app = celery.Celery(broker="filesystem://")
app.conf.broker_transport_options = {"data_folder_in": "queue", "data_folder_out": "outbox", "polling_interval": 0.1}
app.conf.worker_concurrency = 1
app.conf.worker_enable_remote_control = False


@worker_ready.connect
def ready(**_: object) -> None:
    print("Worker is ready.", flush=True)


@app.task
def fetch() -> None:
    body = urllib.request.urlopen("http://" + os.environ["BACKEND_ADDRESS"]).read()
    with open("results", "ab") as results:
        results.write(body)


def submit() -> None:
    fetch.delay()
    # The broker does not write atomically, so the worker must see only complete messages.
    for message in os.listdir("outbox"):
        os.rename("outbox/" + message, "queue/" + message)
