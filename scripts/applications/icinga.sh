# shellcheck shell=bash
# Icinga (C++): four monitors write their configuration, states and history to one database; then they start again.
from_debian 'icinga2-bin=2.13.6-*' 'icinga2-ido-pgsql=2.13.6-*'
psql -Xq -v ON_ERROR_STOP=1 -f "$PACKAGE/usr/share/icinga2-ido-pgsql/schema/pgsql.sql"
LD_LIBRARY_PATH+=:$LD_LIBRARY_PATH/icinga2

# monitor NUMBER STATE: ten hosts of three services, whose checks report STATE.
monitor() {
  mkdir -p "$1"
  cat >"$1/icinga2.conf" <<END
object CheckerComponent "checker" {}
object IdoPgsqlConnection "ido" {
  host = "$PGHOST"; port = "$PGPORT"; user = "$PGUSER"; database = "$PGDATABASE"; instance_name = "monitor$1"; enable_ha = false
  cleanup = { statehistory_age = 1d }
}
include <itl>
object HostGroup "fleet" { assign where true }
for (n in range(10)) { object Host "boat$1-" + n { check_command = "dummy"; check_interval = 5s; vars.crew = ["a", "b"] } }
apply Service for (part in ["hull", "mast", "oar"]) {
  check_command = "dummy"; check_interval = 5s; retry_interval = 1s; max_check_attempts = 2; vars.dummy_state = $2; vars.dummy_text = "It's adrift"
  assign where true
}
END
  serve "$PACKAGE"/usr/lib/*/icinga2/sbin/icinga2 daemon -c "$1/icinga2.conf" -DRunAsUser="$(id -un)" -DRunAsGroup="$(id -gn)" \
    -D{Config,Data,Log,Cache,Spool,InitRun,Zones}Dir="$PWD/$1" -DIncludeConfDir="$PACKAGE/usr/share/icinga2/include" -DNodeName="monitor$1" -DConfiguration.Concurrency=2
}
for state in 2 1; do
  for n in 1 2 3 4; do monitor "$n" "$state"; done
  eventually expect '4|120' "SELECT count(DISTINCT s.instance_id), count(*) FROM icinga_servicestatus s
    JOIN icinga_objects ON object_id = service_object_id WHERE is_active = 1 AND current_state = $state AND state_type = 1"
  eventually expect 120 "SELECT count(DISTINCT object_id) FROM icinga_statehistory WHERE state = $state"
  stop_servers
done
expect '40|120|40' 'SELECT (SELECT count(*) FROM icinga_hosts), (SELECT count(*) FROM icinga_services), count(*) FROM icinga_hostgroup_members'
# A monitor connects again after an error.
expect 8 'SELECT count(*) FROM icinga_conninfo'
