package pgtest

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"sync"
)

var (
	shared          = sync.OnceValues(start)
	errNotInstalled = errors.New("pgtest: initdb was not found: install PostgreSQL, or put its programs on the PATH")
)

type server struct {
	dir      string    // holds the data and the socket
	lifeline io.Closer // the script's standard input; the garbage collector would close it if nothing held it
}

// script prints the server's folder once the server is ready, and cleans up when its standard input ends.
// The folder is not under TMPDIR, because the path of a socket has at most about 100 bytes.
const script = `
trap '' INT HUP TERM PIPE
dir=$(mktemp -d /tmp/pgtest.XXXXXX) || exit
options="-h '' -k $dir -c fsync=off -c max_connections=500 -c shared_buffers=32MB"
if { "$1/initdb" -D "$dir/data" -U postgres -A trust -E UTF8 --no-locale --no-sync &&
	"$1/pg_ctl" -D "$dir/data" -o "$options" -t 300 -w start; } >>"$dir/log" 2>&1 </dev/null
then
	echo "$dir"
	read -r _
else
	cat "$dir/log" >&2
fi
"$1/pg_ctl" -D "$dir/data" -m immediate stop >/dev/null 2>&1
rm -rf "$dir"
`

func start() (server, error) {
	initdb, err := exec.LookPath("initdb")
	if err != nil {
		found, _ := filepath.Glob("/usr/lib/postgresql/*/bin/initdb")
		if len(found) == 0 {
			return server{}, errNotInstalled
		}
		initdb = found[len(found)-1]
	}
	args := []string{"sh", "-c", script, "pgtest", filepath.Dir(initdb)}
	if os.Geteuid() == 0 { // PostgreSQL refuses to run as root, so it runs as nobody.
		args = append([]string{"setpriv", "--reuid=65534", "--regid=65534", "--clear-groups"}, args...)
	}
	var output bytes.Buffer
	cmd := exec.CommandContext(context.Background(), args[0], args[1:]...) //nolint:gosec // the script above
	cmd.Dir, cmd.Stderr = "/", &output
	in, inErr := cmd.StdinPipe()
	out, outErr := cmd.StdoutPipe()
	if err := errors.Join(inErr, outErr, cmd.Start()); err != nil {
		return server{}, fmt.Errorf("pgtest: %w", err)
	}
	srv := server{lifeline: in}
	if _, err := fmt.Fscanln(out, &srv.dir); err != nil {
		_ = cmd.Wait()
		return server{}, fmt.Errorf("pgtest: the server did not start:\n%s", &output)
	}
	return srv, nil
}
