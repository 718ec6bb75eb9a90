import sys

import distlock
from django.core.management.base import BaseCommand
from django.db import DatabaseError
from shop.models import Payment


class Command(BaseCommand):
    help = "Runs the Django snippet."

    def handle(self, *args: object, **options: object) -> None:
        lock = distlock.Client.from_env().lock("billing", shared=True, ttl=3600).acquire()
        for _ in sys.stdin:
            try:
                # SNIPPET django
                print("ok")
            except DatabaseError as error:
                print(error.__cause__.sqlstate)
