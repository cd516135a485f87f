import os

SECRET_KEY = "for the test"
DATABASES = {"default": {"ENGINE": "django.db.backends.postgresql", "NAME": os.environ["PGDATABASE"]}}
INSTALLED_APPS = [f"django.contrib.{app}" for app in ("auth", "contenttypes", "sessions", "postgres")] + ["shop"]
DEFAULT_AUTO_FIELD = "django.db.models.BigAutoField"
