"""Settings for Django's tests: two databases on the server that PGHOST and PGPORT name, and a final count."""

from typing import Any
from unittest import TestResult

from django.test.runner import DiscoverRunner

DATABASES = {
    alias: {"ENGINE": "django.db.backends.postgresql", "NAME": f"django_{alias}", "USER": "postgres"}
    for alias in ("default", "other")
}
SECRET_KEY = "only for tests"
PASSWORD_HASHERS = ["django.contrib.auth.hashers.MD5PasswordHasher"]
DEFAULT_AUTO_FIELD = "django.db.models.AutoField"
USE_TZ = False
TEST_RUNNER = "pontoon_settings.CountingRunner"


class CountingRunner(DiscoverRunner):
    """Prints the counts in the form that scripts/test reads. A test fails if one of its subtests does."""

    def suite_result(self, suite: Any, result: TestResult, **kwargs: Any) -> int:
        failed = {getattr(test, "test_case", test).id() for test, _ in result.failures + result.errors}
        passed = result.testsRun - len(failed) - len(result.skipped) - len(result.expectedFailures)
        print(f"{passed} passed, {len(failed)} failed")
        return len(failed)
