from django.contrib.auth.models import User
from django.db import IntegrityError, transaction
from django.db.models import F, Sum
from django.test import TransactionTestCase

from shop.models import Order


class Orders(TransactionTestCase):
    def setUp(self) -> None:
        self.buyer = User.objects.create(username="buyer")
        Order.objects.bulk_create(
            Order(buyer=self.buyer, title=f"{i} red boxes", total=i, tags=[str(i)], details={"odd": i % 2})
            for i in range(10)
        )

    def test_queries(self) -> None:
        self.assertEqual(Order.objects.filter(details__contains={"odd": 1}).aggregate(s=Sum("total"))["s"], 25)
        self.assertEqual(Order.objects.filter(tags__overlap=["1", "2"], title__search="red box").count(), 2)
        self.assertEqual(len(list(Order.objects.iterator(chunk_size=3))), 10)

    def test_a_failed_savepoint_keeps_the_transaction(self) -> None:
        with transaction.atomic():
            order = Order.objects.select_for_update().get(total=3)
            with self.assertRaises(IntegrityError), transaction.atomic():
                Order.objects.update(total=F("total") - 5)
            order.delete()
        self.assertEqual(User.objects.annotate(spent=Sum("order__total")).get().spent, 42)
