from django.core.management.base import BaseCommand
from shop.models import Payment


class Command(BaseCommand):
    help = "Writes without knowing about distlock."

    def handle(self, *args: object, **options: object) -> None:
        try:
            Payment.objects.create(amount=50)
        except Exception as error:
            raise SystemExit(getattr(error.__cause__, "sqlstate", None) or str(error)) from error
