# The commands of a Django project's life. scripts/django/run runs Django's own tests.
export DJANGO_SETTINGS_MODULE=settings PYTHONPATH=.
django-admin makemigrations shop
django-admin migrate
django-admin createsuperuser --noinput --username admin --email admin@example.com
sed -i 's/max_length=80/max_length=200/' shop/models.py
django-admin makemigrations shop
django-admin migrate
django-admin inspectdb shop_order >inspected
grep 'title = models.CharField(max_length=200)' inspected
django-admin dumpdata auth.user -o users.json
django-admin flush --noinput
django-admin loaddata users.json | grep 'Installed 1 object'
django-admin test --noinput 2>&1 | tee tested
grep 'Ran 2 tests' tested
django-admin migrate shop zero
