"""Tests that the programs in the documentation run as shown."""

import pathlib
import re
import signal
import subprocess
import sys
import textwrap
from typing import Any

import pytest

import distlock
from distlock.testing import serve

ROOT = pathlib.Path(__file__).resolve().parents[3]


def programs(document: str) -> list[str]:
    """Returns the Python programs in a document."""
    return re.findall(r"```python\n(.*?)```", (ROOT / document).read_text(), re.S)


@pytest.mark.parametrize("kind", ("distlock.Client.", "distlock.AsyncClient."))
def test_sigterm_releases_the_lock(kind: str, distlock_server: str, monkeypatch: pytest.MonkeyPatch) -> None:
    """Uses the signal handler from docs/python.md."""
    monkeypatch.setenv("DISTLOCK_ENDPOINTS", distlock_server)
    handles = next(program for program in programs("docs/python.md") if "SIGTERM" in program)
    program = next(program for program in programs("docs/python.md") if kind in program and "working with token" in program)
    program = "".join(line for line in handles.splitlines(True) if "signal" in line or "sys" in line) + program
    # Python runs a handler only between calls, so signal.pause() would miss a signal that arrives just before it.
    waits = "await asyncio.sleep(600)" if "Async" in kind else "import time; [time.sleep(0.05) for _ in range(12000)]"
    program = program.replace("lock.token)", f"lock.token, flush=True); {waits}")
    with subprocess.Popen([sys.executable, "-c", program], stdout=subprocess.PIPE, text=True) as running:
        assert running.stdout and "working with token" in running.stdout.readline()
        running.terminate()
    assert running.returncode == 143
    with distlock.Client(distlock_server) as client:
        client.lock("orders/42", wait=0).acquire().release()


@pytest.fixture(scope="module")
def django_project() -> None:
    import django
    from django.conf import settings

    settings.configure(DATABASES={"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": ":memory:", "ATOMIC_REQUESTS": True}})
    django.setup()


@pytest.mark.usefixtures("django_project")
def test_django_commits_under_the_lock(tmp_path: pathlib.Path) -> None:
    from django.core.handlers.base import BaseHandler
    from django.db import IntegrityError, connection, models, transaction

    held_at_commit: list[bool] = []

    class Account(models.Model):
        balance = models.IntegerField()

        class Meta:
            app_label = "bank"

        def save(self, **options: Any) -> None:
            super().save(**options)
            transaction.on_commit(lambda: held_at_commit.append(bool(client.get("account/1").holders)))

    # SQLite checks a deferred foreign key in the commit, which therefore fails for the second deposit.
    with connection.cursor() as cursor:
        cursor.execute("CREATE TABLE allowed (balance INTEGER PRIMARY KEY)")
        cursor.execute("CREATE TABLE bank_account (id INTEGER PRIMARY KEY, balance INTEGER REFERENCES allowed DEFERRABLE INITIALLY DEFERRED)")
        cursor.execute("INSERT INTO allowed VALUES (0), (50)")
        cursor.execute("INSERT INTO bank_account VALUES (1, 0)")

    with serve("--in-memory=false", "--data-dir", str(tmp_path / "data")) as endpoint, distlock.Client(endpoint, timeout=600) as client:
        names: dict[str, Any] = {"client": client, "Account": Account}
        exec(next(program for program in programs("docs/web-services.md") if "def deposit" in program), names)  # noqa: S102
        view = BaseHandler().make_view_atomic(names["deposit"])  # applies ATOMIC_REQUESTS
        view(None, 1)
        with pytest.raises(IntegrityError):
            view(None, 1)
        assert held_at_commit == [True]
        outcomes = [entry.outcome for entry in client.history("account/1").entries if entry.token]
        assert outcomes == [distlock.Outcome(True, ""), distlock.Outcome(False, "django.db.utils.IntegrityError")]
        with pytest.raises(RuntimeError, match="durable"), transaction.atomic():
            view(None, 1)


@pytest.mark.usefixtures("django_project")
def test_programs(distlock_server: str, capsys: pytest.CaptureFixture[str], tmp_path: pathlib.Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)  # connect must not find its files
    monkeypatch.setenv("DISTLOCK_ENDPOINTS", distlock_server)
    monkeypatch.setattr(signal, "signal", lambda *_: None)  # keep this process's handlers
    defined: dict[str, Any] = {}
    with serve() as endpoint, distlock.Client(endpoint, timeout=600) as client:
        for program in programs("docs/python.md") + programs("client/python/README.md") + programs("README.md"):
            # Each program has its own globals. One that does not import the package continues the page's first example.
            names: dict[str, Any] = {} if "import distlock" in program else {"distlock": distlock, "client": client}
            exec(program, names)  # noqa: S102
            defined.update(names)
        defined["scheduler"].get_jobs()[0].func()
        defined["scheduler"].shutdown()
    output = capsys.readouterr().out
    assert output.count("working with token") == 3
    assert "holding token" in output
    for text in ("running with token", "backfilled 40000 rows", "leading with token", "no leader"):
        assert text in output

    defined["test_lost_lock"](distlock_server)

    with pytest.raises(distlock.DistlockError, match="ci.token"):  # it accepts the arguments, and misses only the files
        defined["connect"]()

    defined["app"].conf.task_always_eager = True
    assert defined["report"].delay("ann").get() == "report for ann"

    from django.http import HttpResponse
    from django.test import RequestFactory

    view: dict[str, Any] = {"distlock": distlock, "HttpResponse": HttpResponse}
    exec(textwrap.dedent(str(distlock.RequestPass.__doc__).split("RedisGuard:")[1]), view)  # noqa: S102
    response = view["pay"](RequestFactory().put("/"), 1)
    assert response.status_code == 428 and b"no Distlock-Resource header" in response.content


def test_scheduled_job_skips_only_its_own_refusal() -> None:
    with serve() as endpoint, distlock.Client(endpoint) as client, client.lock("inner"):
        # The job's work is a call to print.
        names: dict[str, Any] = {"distlock": distlock, "client": client, "print": lambda *_: client.lock("inner", wait=0).acquire()}
        exec(next(program for program in programs("docs/python.md") if "def nightly" in program), names)  # noqa: S102
        names["scheduler"].shutdown()
        with client.lock("nightly"):
            names["nightly"]()
        with pytest.raises(distlock.NotAcquiredError, match="inner"):
            names["nightly"]()


@pytest.mark.parametrize("number", (signal.SIGINT, signal.SIGTERM))
@pytest.mark.parametrize("program", programs("docs/divide.md"), ids=("threads", "asyncio"))
def test_divide_hands_over_after_a_signal(program: str, number: int, distlock_server: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("DISTLOCK_ENDPOINTS", distlock_server)
    program = "import signal; signal.signal(signal.SIGINT, signal.default_int_handler)\n" + program.replace(", work)", ", work, settle=0)")
    with subprocess.Popen([sys.executable, "-uc", program], stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True) as running:
        assert running.stdout and "working on" in running.stdout.readline()
        running.send_signal(number)
        errors = running.communicate()[1]
    if number == signal.SIGTERM:
        assert (running.returncode, errors) == (0, "")
    with distlock.Client(distlock_server) as client:
        assert not list(client.list("tenants/"))
