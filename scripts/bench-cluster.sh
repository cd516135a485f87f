# scripts/bench --cluster: three nodes against PostgreSQL with one synchronous standby (ANY 1), all on
# this machine. Sourced by scripts/bench, never run.
#
# All servers and the clients share the cores, and three nodes do three times the work of one, so a
# ratio describes this machine, not a cluster of three machines. The clients of Pontoon are spread
# over all nodes, whichever lead the ranges.

nodes=3
standby_port=$(free_port)

# page NODE: the /cluster page of a node (numbered from 0).
page() {
  python3 -c 'import sys, urllib.request; print(urllib.request.urlopen(sys.argv[1], timeout=5).read().decode())' \
    "http://127.0.0.1:${admin_ports[$1]}/cluster" 2>/dev/null || true
}
# range_lines: the ranges that some node leads: number, from, to, leader, members, behind, bytes.
range_lines() {
  local node
  for node in $(seq 0 $((nodes - 1))); do page "$node" | awk '/^Ranges that/{on=1} on && /^[0-9]/'; done
}
# until_replicated: waits until every range has three voters.
until_replicated() {
  local tries=0
  until range_lines | awk '{n++} gsub(/, n/, "&") < 2 || /learns/ {bad=1} END{exit bad || n < 2}'; do
    tries=$((tries + 1))
    if [ $tries -gt 600 ]; then
      echo "timed out waiting for the ranges to replicate:" >&2
      range_lines >&2
      exit 1
    fi
    sleep 0.2
  done
}

# start_nodes SERVER SQL_PORT VARIABLE: starts a cluster, and adds its processes to the variable. The
# functions above query the cluster that was started last.
start_nodes() {
  local -n pids=$3
  local node first_rpc
  first_rpc=$(free_port) sql_ports=("$2") admin_ports=("$(free_port)")
  pn_node "$1" "$2" "$first_rpc" "${admin_ports[0]}"
  pids+=" $!"
  until_answer "$1"
  for node in $(seq 1 $((nodes - 1))); do
    sql_ports+=("$(free_port)") admin_ports+=("$(free_port)")
    pn_node "$1$node" "${sql_ports[$node]}" "$(free_port)" "${admin_ports[$node]}" --join "127.0.0.1:$first_rpc"
    pids+=" $!"
  done
  printf -v "$1_ports" %s "${sql_ports[*]}"
  until_replicated
}

say "starting PostgreSQL with a standby, and $nodes nodes"
init_pg
pg_server pg "$pg_port"
pg_pid=$!
until_answer pg
mkdir "$work/standby"
if [ "$(id -u)" = 0 ]; then chown postgres "$work/standby"; fi
${as_pg[@]+"${as_pg[@]}"} "$pgbin/pg_basebackup" -h 127.0.0.1 -p "$pg_port" -U postgres -D "$work/standby/data" -R -X stream
pg_server standby "$standby_port"
pg_more=$!
sql "ALTER SYSTEM SET synchronous_standby_names = 'ANY 1 (*)'"
sql 'SELECT pg_reload_conf()' >/dev/null
until [ "$(sql "SELECT count(*) FROM pg_stat_replication WHERE sync_state = 'quorum'")" = 1 ]; do sleep 0.1; done

if [ -n "$against" ]; then
  pontoon=$against start_nodes base "$base_port" base_pids
fi
start_nodes pn "$pn_port" pn_more
load_all
until_replicated

# name clients script target
workloads='insert-1 1 insert 2.0
insert-32 32 insert 2.0
select-1 1 select 2.0
select-8 8 select 2.0
tpcb-1 1 tpcb 2.0
tpcb-8 8 tpcb 2.0
tpcb-32 32 tpcb 2.0
orders-rc-8 8 orders-rc 2.0
orders-8 8 orders 2.0'
run_rounds
for who in pg pn; do balance "$who"; done

if [ -z "$only" ] || [[ scan-1M == *$only* ]]; then
  say "scan of a million rows through each node"
  range_lines | awk '{printf "  range %s is led by %s\n", $1, $4}'
  on pn
  for round in $(seq 1 "$rounds"); do
    for node in $(seq 0 $((nodes - 1))); do
      PGPORT=${sql_ports[$node]} pgbench -n -M prepared -c 1 -T "$seconds" -f "$work/scan.sql" 2>/dev/null |
        awk '/^tps = /{print $3}' >>"$work/results/scan.$node"
    done
  done
  for node in $(seq 0 $((nodes - 1))); do
    printf '  n%d: %8.1f per second\n' $((node + 1)) "$(stat_of "$work/results/scan.$node" 1 median)"
  done
  for node in $(seq 0 $((nodes - 1))); do stat_of "$work/results/scan.$node" 1 median; done | sort -n |
    awk '{a[NR]=$1} END{printf "ratio of slowest to fastest: %.2f (target 0.5)\n", a[1] / a[NR]}'
fi

if [ -z "$only" ] || [[ idle == *$only* ]]; then
  say "200 tables, 100 ranges, idle"
  on pn
  for table in $(seq 1 200); do echo "CREATE TABLE idle_$table (id int PRIMARY KEY, v text);"; done | psql -Xq -v ON_ERROR_STOP=1
  for table in $(seq 1 98); do echo "ALTER TABLE idle_$table SPLIT AT VALUES (0);"; done | psql -Xq -v ON_ERROR_STOP=1
  until_replicated
  # Idle ranges become quiescent after ten seconds; an idle node frees its memory after a minute.
  sleep 90
  before=()
  for node in $pn_more; do before[node]=$(ticks "$node"); done
  sleep $((idle_s * 4))
  for node in $pn_more; do
    share=$(idle_share "${before[node]}" "$(ticks "$node")" $((idle_s * 4)))
    echo "an idle node: $share % of a core (target 2), $(rss_mb "$node") MB (target 300)"
  done
  echo "$(range_lines | wc -l) ranges (target for all nodes together: 3 % of a core)"
fi
echo "load average at the end: $(cut -d' ' -f1 /proc/loadavg)"
