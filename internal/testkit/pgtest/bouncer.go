package pgtest

import (
	"fmt"
	"net/url"
	"testing"
)

const bouncerScript = `
cat >"$dir/ini" <<END
[databases]
postgres = $2
[pgbouncer]
unix_socket_dir = $dir
listen_port = 5432
auth_type = any
pool_mode = transaction
server_round_robin = 1
END
"$1/pgbouncer" "$dir/ini" >"$dir/log" 2>&1 </dev/null &
until grep -qs 'process up' "$dir/log"; do
	kill -0 $! || { cat "$dir/log" >&2; exit; }
	sleep 0.1
done
echo "$dir"
read -r _
kill -9 $!
`

// BouncerURL is [URL] behind a real PgBouncer in transaction mode. End the test's name with "PgBouncer", so that it
// runs in the CI step pgfaults.
func BouncerURL(tb testing.TB) string {
	tb.Helper()
	return Bouncer(tb, URL(tb))
}

// Bouncer is [BouncerURL] for a server of your choice.
func Bouncer(tb testing.TB, address string) string {
	tb.Helper()
	parsed, err := url.Parse(address)
	need(tb, err)
	query := parsed.Query()
	dir := Start(tb, "/usr/sbin/pgbouncer", bouncerScript, fmt.Sprintf(
		"host=%s user=postgres connect_query='SET search_path = %s'", query.Get("host"), query.Get("search_path")))
	return "postgres:///postgres?user=postgres&pool_max_conns=8&default_query_exec_mode=exec&host=" + dir
}
