import os

from django.conf import settings
from django.core.management import execute_from_command_line

database = {"ENGINE": "django.db.backends.postgresql", "NAME": os.environ["PGDATABASE"]}
if "OWN_OPTIONS" in os.environ:
    database["OPTIONS"] = {"options": os.environ["OWN_OPTIONS"]}
settings.configure(INSTALLED_APPS=["shop"], DATABASES={"default": database})
execute_from_command_line()
