# shellcheck shell=bash
# Gitea (Go): four users file, label and discuss issues in one repository, whose owner is notified.
from_conda gitea=1.25.5
export GITEA_WORK_DIR=$PWD HOME=$PWD
mkdir -p custom/conf
cat >custom/conf/app.ini <<END
RUN_USER = $(id -un)
I_AM_BEING_UNSAFE_RUNNING_AS_ROOT = true
[database]
DB_TYPE = postgres
HOST = $PGHOST:$PGPORT
NAME = $PGDATABASE
USER = $PGUSER
[server]
HTTP_ADDR = 127.0.0.1
HTTP_PORT = $HTTP_PORT
DISABLE_SSH = true
OFFLINE_MODE = true
[security]
INSTALL_LOCK = true
[indexer]
ISSUE_INDEXER_TYPE = db
[cron.update_checker]
ENABLED = false
[log]
logger.router.MODE =
END
gitea migrate
for n in 0 1 2 3 4; do gitea admin user create --admin --username "u$n" --password password --email "u$n@example.invalid" --must-change-password=false; done
serve gitea web
eventually http GET api/healthz

# api USER METHOD PATH [BODY]
api() { http "$2" "api/v1/$3" -u "u$1:password" --json "${4:-}"; }
work() {
  local n issue
  for n in 1 2 3 4 5 6; do
    issue=repos/u0/raft/issues/$(api "$1" POST repos/u0/raft/issues "{\"title\": \"Leak $1 $n\", \"labels\": [1]}" | jq -e .number)
    api "$1" POST "$issue/comments" '{"body": "Seen at the bow."}'
  done
}
api 0 POST user/repos '{"name": "raft", "auto_init": true}'
api 0 POST repos/u0/raft/labels '{"name": "bug", "color": "#ff0000"}'
together work
# One at a time, since closing deadlocks with filing on PostgreSQL too.
for n in {1..12}; do api 1 PATCH "repos/u0/raft/issues/$n" '{"state": "closed"}'; done
api 0 GET 'repos/issues/search?q=bow&state=closed&labels=bug&type=issues' | jq -e 'length == 12'
expect '24|24|12|24' 'SELECT count(DISTINCT index), max(index), count(*) FILTER (WHERE is_closed), sum(num_comments) FROM issue'
eventually expect 24 'SELECT count(DISTINCT issue_id) FROM notification WHERE user_id = 1'
gitea doctor check --run check-db-consistency
