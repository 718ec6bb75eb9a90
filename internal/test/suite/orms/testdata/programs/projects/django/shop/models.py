from django.db import models


class Payment(models.Model):
    id = models.AutoField(primary_key=True)
    amount = models.IntegerField(null=True)

    class Meta:
        db_table = "payments"
