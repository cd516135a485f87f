# Superset has a virtual environment of its own, because it needs an older SQLAlchemy.
venv=$CLIENTS_HOME/superset
if [ ! -f "$venv/installed" ]; then
  python -m venv "$venv"
  "$venv/bin/pip" install -q --disable-pip-version-check --no-compile apache-superset==6.1.0 psycopg2-binary \
    'flask-caching<2.4' cachetools
  touch "$venv/installed"
fi
SUPERSET_HOME=$PWD SUPERSET_SECRET_KEY=for-the-test "$venv/bin/python" inspect_schema.py
