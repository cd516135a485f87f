# Shared benchmark code: servers, tables, workloads and the result table. Sourced with
# `rounds`, `seconds`, `only` and `against` set, never run.

work=$(mktemp -d "${BENCH_DIR:-${TMPDIR:-/tmp}}/pontoon-bench.XXXXXX")
chmod 755 "$work"
mkdir "$work/pg" "$work/results"
pg_pid='' pn_pid=''
# Processes of --cluster: the standby, and all nodes.
pg_more='' pn_more=''
# The servers in the order of a round: PostgreSQL, Pontoon, and the build of --against.
servers=(pg pn ${against:+base})
base_pids=''

# PostgreSQL's programs refuse to run as root.
as_pg=()
[ "$(id -u)" != 0 ] || as_pg=(setpriv --reuid=postgres --regid=postgres --init-groups --)

finish() {
  local pid
  for pid in $base_pids $pn_more $pn_pid; do kill -TERM "$pid" 2>/dev/null || true; done
  for pid in $pg_more $pg_pid; do kill -INT "$pid" 2>/dev/null || true; done
  wait 2>/dev/null || true
  rm -rf "$work"
}
trap finish EXIT

free_port() {
  python3 -c 'import socket; s = socket.socket(); s.bind(("127.0.0.1", 0)); print(s.getsockname()[1])'
}
now_ms() { date +%s%3N; }
pg_port=$(free_port) pn_port=$(free_port) rpc_port=$(free_port) admin_port=$(free_port) base_port=$(free_port)

# on SERVER: points libpq's environment variables at that server.
on() {
  export PGHOST=127.0.0.1 PGUSER=postgres PGDATABASE=postgres PGSSLMODE=disable PGCONNECT_TIMEOUT=10
  local port=$1_port
  export PGPORT=${!port}
}
sql() { psql -XqAt -v ON_ERROR_STOP=1 -c "$1"; }

# init_pg: initializes an empty PostgreSQL in the directory pg.
init_pg() {
  if [ "$(id -u)" = 0 ]; then chown postgres "$work/pg"; fi
  ${as_pg[@]+"${as_pg[@]}"} "$pgbin/initdb" -D "$work/pg/data" -U postgres -A trust -E UTF8 --locale=C >/dev/null
}
# pg_server NAME PORT: starts PostgreSQL on the directory NAME, in the background.
pg_server() {
  ${as_pg[@]+"${as_pg[@]}"} "$pgbin/postgres" -D "$work/$1/data" -p "$2" -c listen_addresses=127.0.0.1 \
    -c unix_socket_directories= >"$work/$1.log" 2>&1 &
}
# pn_node NAME SQL_PORT RPC_PORT ADMIN_PORT FLAG...: starts a node on the directory NAME, in the background.
pn_node() {
  local name=$1 sql_port=$2 rpc=$3 admin=$4
  shift 4
  "$pontoon" start --data-dir "$work/$name" --listen-sql "127.0.0.1:$sql_port" --insecure \
    --listen-rpc "127.0.0.1:$rpc" --listen-admin "127.0.0.1:$admin" "$@" >"$work/$name.log" 2>&1 &
}
# until_answer SERVER: waits for the first answer to a query.
until_answer() {
  on "$1"
  local tries=0
  until sql 'SELECT 1' >/dev/null 2>&1; do
    tries=$((tries + 1))
    if [ $tries -gt 2000 ]; then
      echo "no answer from $1:" >&2
      tail -5 "$work/$1.log" >&2
      exit 1
    fi
  done
}

# CPU ticks used so far by servers: their processes and the children they have waited for.
ticks() {
  local total=0 server pid stat
  for server in "$@"; do
    for pid in "$server" $(ps -o pid= --ppid "$server"); do
      read -ra stat < <(sed 's/.*) //' "/proc/$pid/stat" 2>/dev/null)
      total=$((total + ${stat[11]:-0} + ${stat[12]:-0}))
      [ "$pid" != "$server" ] || total=$((total + ${stat[13]:-0} + ${stat[14]:-0}))
    done
  done
  echo "$total"
}
pids_of() {
  case $1 in
    pg) echo "$pg_pid $pg_more" ;;
    pn) echo "$pn_pid $pn_more" ;;
    base) echo "$base_pids" ;;
  esac
}

# idle_share BEFORE AFTER SECONDS: percent of one core.
idle_share() {
  awk -v t=$(($2 - $1)) -v s="$3" -v hz="$(getconf CLK_TCK)" 'BEGIN{printf "%.2f", t / hz * 100 / s}'
}
rss_mb() {
  local pid kb=0
  for pid in "$1" $(ps -o pid= --ppid "$1"); do
    kb=$((kb + $(awk '/^VmRSS/{print $2}' "/proc/$pid/status" 2>/dev/null || echo 0)))
  done
  awk -v kb="$kb" 'BEGIN{printf "%.0f", kb / 1024}'
}

cat >"$work/select.sql" <<'SQL'
\set id random(1, 100000)
SELECT v FROM points WHERE id = :id;
SQL
cat >"$work/insert.sql" <<'SQL'
\set id random(1, 4611686018427387903)
\set a random(1, 1000000)
INSERT INTO inserts VALUES (:id, :a, 'a text of a hundred characters and more, so that a row is about as long as rows are in the real world');
SQL
cat >"$work/scan.sql" <<'SQL'
SELECT count(*), sum(x) FROM big;
SQL
cat >"$work/audit.sql" <<'SQL'
INSERT INTO audited SELECT g, 'row ' || g FROM generate_series(1, 100000) g;
SQL
cat >"$work/loop.sql" <<'SQL'
SELECT sum_up(1000000);
SQL
. scripts/bench-orders.sh

load() {
  on "$1"
  sql 'CREATE TABLE points (id int PRIMARY KEY, v text NOT NULL)'
  seq 1 100000 | awk '{print $1 "\tvalue of the row number " $1}' | sql 'COPY points FROM STDIN'
  sql 'CREATE TABLE inserts (id bigint NOT NULL PRIMARY KEY, a int, v text)'
  sql 'CREATE TABLE big (id bigint PRIMARY KEY, x bigint NOT NULL, y int, z text)'
  seq 1 1000000 | awk '{print $1 "\t" ($1 * 7919) % 1000003 "\t" $1 % 100 "\tz" $1 % 1000}' |
    sql 'COPY big FROM STDIN'
  pgbench -i -q -s 10 >/dev/null 2>&1
  load_orders
  psql -Xqc 'VACUUM ANALYZE' >/dev/null 2>&1 || true
}

# load_of SCRIPT: sets `load` to the workload's pgbench arguments, and `isolation` to the level, if it has one.
load_of() {
  isolation=''
  case $1 in
    tpcb) load=(-b tpcb-like) ;;
    orders | orders-rc)
      load=(-f "$work/order-new.sql@45" -f "$work/order-pay.sql@43" -f "$work/order-status.sql@4"
        -f "$work/order-deliver.sql@4" -f "$work/order-stock.sql@4")
      isolation='-c default_transaction_isolation=serializable'
      [ "$1" = orders ] || isolation='-c default_transaction_isolation=read\ committed'
      ;;
    *) load=(-f "$work/$1.sql") ;;
  esac
}

# run_clients SERVER CLIENTS: runs `load` through all nodes of the server, with one pgbench for each. They write to
# $work/out.*; the first client moves to the next node in each round.
run_clients() {
  local listed=$1_ports ports node share pid pids=() status=0
  read -ra ports <<<"${!listed:-$PGPORT}"
  rm -f "$work"/out.* "$work/err"
  for node in "${!ports[@]}"; do
    share=$((($2 + ${#ports[@]} - 1 - node) / ${#ports[@]}))
    ((share > 0)) || continue
    PGPORT=${ports[(node + ${round:-0}) % ${#ports[@]}]} PGOPTIONS=$isolation pgbench -n -M prepared -c "$share" \
      -j $((share > 1 && ${#ports[@]} == 1 ? 2 : 1)) -T "$seconds" "${load[@]}" >"$work/out.$node" 2>>"$work/err" &
    pids+=($!)
  done
  for pid in "${pids[@]}"; do wait "$pid" || status=1; done
  return $status
}

# measure SERVER NAME CLIENTS SCRIPT: appends "tps cpu_us transactions failures" to the results of that
# workload. A failed transaction is not retried.
measure() {
  local who=$1 name=$2 clients=$3 script=$4 before after tps done failed load isolation
  on "$who"
  load_of "$script"
  before=$(ticks $(pids_of "$who"))
  if run_clients "$who" "$clients"; then
    tps=$(awk '/^tps = /{sum += $3} END{print sum}' "$work"/out.*)
    done=$(awk '/^number of transactions actually processed/{sum += $6} END{print sum}' "$work"/out.*)
    failed=$(awk '/^number of failed transactions/{sum += $5} END{print sum + 0}' "$work"/out.*)
  else
    echo "  $who $name: $(tail -n 1 "$work/err")" >&2
    tps=0 done=0 failed=1
  fi
  after=$(ticks $(pids_of "$who"))
  awk -v tps="$tps" -v t=$((after - before)) -v s="$seconds" -v hz="$(getconf CLK_TCK)" \
    -v done="$done" -v failed="${failed:-0}" \
    'BEGIN{printf "%s %.1f %d %d\n", tps, (tps > 0 ? t / hz * 1e6 / (tps * s) : 0), done, failed}' \
    >>"$work/results/$name.$who"
}

# failed_of FILE: percent of the transactions that failed.
failed_of() { awk '{done += $3; bad += $4} END{printf "%.3f", done + bad ? bad * 100 / (done + bad) : 0}' "$1"; }

# stat_of FILE COLUMN min|median|max
stat_of() {
  awk -v c="$2" '{print $c}' "$1" | sort -n | awk -v w="$3" \
    '{a[NR]=$1} END{if (w=="min") print a[1]; else if (w=="max") print a[NR]; else print (a[int((NR+1)/2)] + a[int(NR/2)+1]) / 2}'
}

# report NAME TARGET
report() {
  local base=$work/results/$1
  paste -d' ' "$base.pn" "$base.pg" | awk '{print ($5 > 0 ? $1 / $5 : 0)}' >"$base.ratio"
  awk -v name="$1" -v target="$2" \
    -v pn="$(stat_of "$base.pn" 1 median)" -v pg="$(stat_of "$base.pg" 1 median)" \
    -v pnc="$(stat_of "$base.pn" 2 median)" -v pgc="$(stat_of "$base.pg" 2 median)" \
    -v lo="$(stat_of "$base.ratio" 1 min)" -v mid="$(stat_of "$base.ratio" 1 median)" \
    -v hi="$(stat_of "$base.ratio" 1 max)" \
    -v pnf="$(failed_of "$base.pn")" -v pgf="$(failed_of "$base.pg")" 'BEGIN{
      verdict = mid + 0 >= target + 0 ? "reached" : "BELOW"
      printf "%-22s %10.1f %10.1f   %5.2f (%.2f-%.2f)   %6s %-8s %9.1f %9.1f   %8s %8s\n",
        name, pn, pg, mid, lo, hi, target, verdict, pnc, pgc, pnf, pgf }'
}

# compare NAME: the ratios of the --against build to PostgreSQL, and of this build to the --against build.
compare() {
  local results=$work/results/$1 ratios=$work/results/$1.against
  paste -d' ' "$results".{pn,base,pg} |
    awk 'function ratio(a, b) { return b > 0 ? a / b : 0 } {print ratio($5, $9), ratio($1, $5), ratio($2, $6)}' >"$ratios"
  LC_ALL=C printf '%-22s %14.2f   %5.2f (%.2f-%.2f)   %14.2f\n' "$1" "$(stat_of "$ratios" 1 median)" \
    "$(stat_of "$ratios" 2 median)" "$(stat_of "$ratios" 2 min)" "$(stat_of "$ratios" 2 max)" \
    "$(stat_of "$ratios" 3 median)"
}

# geometric_mean SUFFIX COLUMN: of the workloads' medians in a column of their result files.
geometric_mean() {
  local name
  while read -r name _; do stat_of "$work/results/$name.$1" "$2" median; done <<<"$workloads" |
    awk '{sum += log($1)} END{printf "%.2f", exp(sum / NR)}'
}

# load_code WHO: creates the tables and functions of the workloads `code-*`.
load_code() {
  on "$1"
  sql "CREATE TABLE audited (id int, v text);
    CREATE TABLE audit (id bigserial PRIMARY KEY, op text, at timestamptz DEFAULT now(), row_id int, v text);
    CREATE FUNCTION audit() RETURNS trigger LANGUAGE plpgsql
      AS 'BEGIN INSERT INTO audit (op, row_id, v) VALUES (TG_OP, NEW.id, NEW.v); RETURN NULL; END';
    CREATE TRIGGER audit AFTER INSERT ON audited FOR EACH ROW EXECUTE FUNCTION audit();
    CREATE FUNCTION sum_up(n int) RETURNS bigint LANGUAGE plpgsql
      AS 'DECLARE s bigint := 0; BEGIN FOR i IN 1..n LOOP s := s + i; END LOOP; RETURN s; END'"
}

# load_all: loads the same tables on each server.
load_all() {
  local who began
  for who in "${servers[@]}"; do
    began=$(now_ms)
    load "$who"
    echo "  $who loaded in $((($(now_ms) - began))) ms"
  done
}

# stolen: prints the machine's CPU steal ticks and total ticks.
stolen() { awk '/^cpu /{for (i = 2; i <= 9; i++) all += $i; print $9, all}' /proc/stat; }

# run_rounds: measures the workloads of the variable `workloads`, a line for each: name, clients,
# script, target. Prints a table.
run_rounds() {
  local round order who name clients script target
  [ -z "$only" ] || workloads=$(printf '%s\n' "$workloads" | grep -- "$only" || true)
  [ -n "$workloads" ] || return 0

  say "$rounds rounds of $seconds s, load average $(cut -d' ' -f1 /proc/loadavg)"
  local stolen_before
  stolen_before=$(stolen)
  for round in $(seq 1 "$rounds"); do
    # A server does background work after its run, so each follows the others equally often.
    case $((round % 2))${against:+-against} in
      0) order='pn pg' ;;
      0-against) order='pg base pn' ;;
      *) order=${servers[*]} ;;
    esac
    while read -r name clients script _; do
      for who in $order; do
        sleep "$rest_s"
        measure "$who" "$name" "$clients" "$script"
      done
    done <<<"$workloads"
  done

  printf '\n%-22s %10s %10s   %-18s   %6s %-8s %9s %9s   %8s %8s\n' \
    workload pontoon/s postgres/s 'ratio (min-max)' target '' 'cpu us' 'pg cpu us' 'failed %' 'pg'
  while read -r name _ _ target; do report "$name" "$target"; done <<<"$workloads"
  echo "geometric mean of the ratios: $(geometric_mean ratio 1)"
  if [ -n "$against" ]; then
    printf '\n%-22s %14s   %-17s   %14s\n' workload other/postgres this/other 'cpu this/other'
    while read -r name _; do compare "$name"; done <<<"$workloads"
    echo "geometric mean of this/other: $(geometric_mean against 2), of its cpu: $(geometric_mean against 3)"
  fi
  echo "$stolen_before $(stolen)" |
    awk '{printf "CPU steal time: %.1f %%\n", 100 * ($3 - $1) / ($4 - $2)}'
}

# one_commit TARGET: the median latency of a single-row autocommit INSERT, with one client.
one_commit() {
  [ -z "$only" ] || [[ one-commit == *$only* ]] || return 0
  local round who base=$work/results/commit
  for round in $(seq 1 "$rounds"); do
    for who in pg pn; do
      on "$who"
      (cd "$work" && pgbench -n -M prepared -c 1 -T "$seconds" -f insert.sql --log --log-prefix="commit.$who.$round") >/dev/null 2>&1
      awk '{print $3}' "$work/commit.$who.$round".* | sort -n | awk '{a[NR]=$1} END{print a[int((NR+1)/2)]}' >>"$base.$who"
    done
  done
  paste -d' ' "$base.pn" "$base.pg" | awk '{print $1 / $2}' >"$base.ratio"
  echo "latency of a commit of one row, median: $(stat_of "$base.pn" 1 median) us, PostgreSQL $(stat_of "$base.pg" 1 median) us, ratio $(stat_of "$base.ratio" 1 median) (target at most $1)"
}

# balance pg|pn: checks the consistency conditions between the tables of the orders workload.
balance() {
  on "$1"
  local wrong
  wrong=$(sql "SELECT concat_ws(', ',
    CASE WHEN (SELECT sum(next_o - 1) FROM district) <> (SELECT count(*) FROM orders) THEN 'order numbers' END,
    CASE WHEN (SELECT sum(lines) FROM orders) <> (SELECT count(*) FROM order_line) THEN 'order lines' END,
    CASE WHEN (SELECT sum(paid) FROM warehouse) <> (SELECT sum(amount) FROM payment) THEN 'warehouse payments' END,
    CASE WHEN (SELECT sum(paid) FROM district) <> (SELECT sum(amount) FROM payment) THEN 'district payments' END,
    CASE WHEN (SELECT sum(quantity) FROM order_line) <> (SELECT sum(sold) FROM stock) THEN 'stock' END,
    CASE WHEN (SELECT count(*) FROM orders WHERE carrier IS NULL) <> (SELECT count(*) FROM new_order) THEN 'deliveries' END)")
  echo "inconsistencies in the orders tables on $1: ${wrong:-none}"
}
