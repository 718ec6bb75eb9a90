from django.db import connection
from django.test import TransactionTestCase

from shop.models import Payment


class PaymentTest(TransactionTestCase):
    """Django truncates the tables after each test of this kind."""

    def test_writes_to_the_protected_table(self):
        with connection.cursor() as cursor:
            cursor.execute("SELECT tgname FROM pg_trigger WHERE tgrelid = 'payments'::regclass")
            self.assertIn(("distlock_statement",), cursor.fetchall())
        Payment.objects.create(amount=50)
        self.assertEqual(Payment.objects.update(amount=60), 1)
