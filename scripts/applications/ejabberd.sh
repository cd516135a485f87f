# shellcheck shell=bash
# ejabberd (Erlang): four users fill their rosters and write to an absent one, who then logs in and searches the archive.
from_debian 'ejabberd=23.01-*' erlang-p1-pgsql
psql -Xq -v ON_ERROR_STOP=1 -f "$PACKAGE/usr/share/ejabberd/sql/pg.sql"
cat >ejabberd.yml <<END
hosts: [localhost]
acme: {auto: false}
s2s_access: none
sql_type: pgsql
sql_server: $PGHOST
sql_port: $PGPORT
sql_database: $PGDATABASE
sql_username: $PGUSER
sql_pool_size: 4
auth_method: sql
default_db: sql
listen:
  - {ip: 127.0.0.1, port: $HTTP_PORT, module: ejabberd_http, request_handlers: {/api: mod_http_api}}
  - {ip: 127.0.0.1, port: $((HTTP_PORT + 1)), module: ejabberd_c2s}
api_permissions: {local: {who: {ip: 127.0.0.1/8}, what: "*"}}
modules: {mod_admin_extra: {}, mod_last: {}, mod_mam: {default: always}, mod_offline: {}, mod_roster: {versioning: true, store_current_id: true}, mod_vcard: {}}
END
export ROOTDIR=$PACKAGE/usr/lib/erlang EMU=beam PROGNAME=erl HOME=$PWD ERL_LIBS=$LD_LIBRARY_PATH EJABBERD_CONFIG_PATH=ejabberd.yml EJABBERD_LOG_PATH=ejabberd.log
BINDIR=$(echo "$ROOTDIR"/erts-*/bin)
export BINDIR
serve "$BINDIR/erlexec" -noinput +sbwt none -s ejabberd

api() { http POST "api/$1" --json "{$2}"; }
work() {
  local n
  api register "\"user\": \"u$1\", \"host\": \"localhost\", \"password\": \"secret\""
  for n in {1..10}; do
    api add_rosteritem "\"localuser\": \"u$1\", \"localhost\": \"localhost\", \"user\": \"friend$n\", \"host\": \"localhost\", \"nick\": \"O'Friend\", \"group\": \"crew\", \"subs\": \"both\""
    api set_nickname "\"user\": \"u$1\", \"host\": \"localhost\", \"nickname\": \"Rower $n\""
    api send_message "\"type\": \"chat\", \"from\": \"u$1@localhost\", \"to\": \"away@localhost\", \"subject\": \"\", \"body\": \"Ahoy $n\""
  done
}
# say XML END: sends to the XMPP connection, and prints the answer up to the tag that contains END.
say() {
  local part=''
  echo -n "$1" >&3
  until [[ $part == *"$2"* ]]; do read -rd '>' -t 120 part <&3 && echo "$part>" || return; done
}
eventually api status ''
api register '"user": "away", "host": "localhost", "password": "secret"'
together work
expect '40|40|4' "SELECT (SELECT count(*) FROM rosterusers), (SELECT count(*) FROM rostergroups), count(*) FROM vcard_search WHERE nickname = 'Rower 10'"
eventually expect 40 'SELECT count(*) FROM spool'

exec 3<>"/dev/tcp/127.0.0.1/$((HTTP_PORT + 1))"
stream="<stream:stream to='localhost' version='1.0' xmlns='jabber:client' xmlns:stream='http://etherx.jabber.org/streams'>"
say "$stream" /stream:features
say "<auth xmlns='urn:ietf:params:xml:ns:xmpp-sasl' mechanism='PLAIN'>$(printf '\0away\0secret' | base64)</auth>" success
say "$stream" /stream:features
say "<iq type='set' id='1'><bind xmlns='urn:ietf:params:xml:ns:xmpp-bind'/></iq>" /iq
[ "$(say "<iq type='set' id='2'><query xmlns='urn:xmpp:mam:2'><x xmlns='jabber:x:data' type='submit'><field var='FORM_TYPE'><value>urn:xmpp:mam:2</value></field>
  <field var='with'><value>u2@localhost</value></field></x><set xmlns='http://jabber.org/protocol/rsm'><max>7</max><before/></set></query></iq>" /iq | grep -c Ahoy)" = 7 ]
[ "$(say '<presence/>' '<presence' | grep -c Ahoy)" = 40 ]
eventually expect 0 'SELECT count(*) FROM spool'
api unregister '"user": "u1", "host": "localhost"'
expect 30 'SELECT count(*) FROM rosterusers'
