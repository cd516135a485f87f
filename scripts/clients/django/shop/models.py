from django.contrib.postgres.fields import ArrayField
from django.contrib.postgres.indexes import GinIndex
from django.db import models


class Order(models.Model):
    buyer = models.ForeignKey("auth.User", models.CASCADE)
    title = models.CharField(max_length=80, db_index=True)
    total = models.DecimalField(max_digits=10, decimal_places=2)
    tags = ArrayField(models.TextField(), default=list)
    details = models.JSONField(default=dict)

    class Meta:
        indexes = [GinIndex(fields=["details"])]
        constraints = [models.CheckConstraint(name="not_negative", condition=models.Q(total__gte=0))]
