# shellcheck shell=bash
# Roundup (Python): a tracker with full-text search, issues from four processes, and an export.
from_pypi roundup==2.6.0
options=rdbms_name=$PGDATABASE,rdbms_host=$PGHOST,rdbms_port=$PGPORT,rdbms_user=$PGUSER,indexer=native-fts
roundup-admin -i tracker install classic postgresql "$options,tracker_web=http://localhost/,mail_domain=localhost,mail_host=localhost"
echo y | roundup-admin -i tracker initialise secret
file_issues() { for _ in 1 2 3; do roundup-admin -i tracker create issue title="Broken ropes $1" priority=bug; done; }
together file_issues
roundup-admin -i tracker set issue1 status=resolved
python -c "from roundup import instance
database = instance.open('tracker').open('admin')
assert len(database.indexer.search(['rope'], database.issue)) == 12"
roundup-admin -i tracker export exported
expect 12 'SELECT count(*) FROM _issue'
