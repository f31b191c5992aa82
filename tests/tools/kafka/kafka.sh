#!/usr/bin/env bash
# Runs a small Apache Kafka cluster on 127.0.0.1 for tests. See README.md in this directory.
set -euo pipefail

HERE=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
DIR=${CLAIMONCE_KAFKA_DIR:-${XDG_CACHE_HOME:-$HOME/.cache}/claimonce/kafka/run}
case $DIR in /*) ;; *) DIR=$PWD/$DIR ;; esac
# shellcheck source=tests/tools/kafka/node.sh
. "$HERE/node.sh"
# shellcheck source=tests/tools/kafka/process.sh
. "$HERE/process.sh"
# shellcheck source=tests/tools/kafka/tls.sh
. "$HERE/tls.sh"

usage() {
  printf 'usage: kafka.sh up [--nodes 1|3 | --tls] | down | {start|stop|kill|pause|resume} N | status\n' >&2
  return 2
}

main() {
  local command=${1:-}
  [ $# -eq 0 ] || shift
  case $command in
    up) up "$@" ;;
    down) down ;;
    status) status ;;
    start | stop | kill | pause | resume)
      [ -f "$DIR/node${1:-}/server.properties" ] || { printf 'no node "%s" in %s\n' "${1:-}" "$DIR" >&2; return 1; }
      "${command}_node" "$1"
      ;;
    *) usage ;;
  esac
}

up() {
  local nodes=1 tls_ports=0 jars base node cluster
  case $#:${1:-} in
    0:) ;;
    1:--tls) tls_ports=2 ;;
    2:--nodes) nodes=$2 ;;
    *) usage ;;
  esac
  case $nodes in 1 | 3) ;; *) usage ;; esac
  if [ -e "$DIR/base" ]; then
    printf 'a cluster already exists in %s; inspect it with kafka.sh status or remove it with kafka.sh down\n' "$DIR" >&2
    return 1
  fi
  command -v java >/dev/null || { printf 'Java 17 or newer is needed to run Kafka\n' >&2; return 1; }
  jars=$(bash "$HERE/install.sh")
  base=$(free_ports "$((3 * nodes + tls_ports))" ${CLAIMONCE_KAFKA_PORT:+"$CLAIMONCE_KAFKA_PORT"})
  mkdir -p "$DIR"
  trap down EXIT # clean up if startup fails
  printf '%d\n' "$base" >"$DIR/base"
  printf '%s\n' "$jars" >"$DIR/jars"
  cluster=$(head -c 16 /dev/urandom | base64 | tr '+/' 'AB' | cut -c 1-22)
  for ((node = 1; node <= nodes; node++)); do
    mkdir "$DIR/node$node"
    node_properties "$DIR/node$node" "$base" "$node" "$nodes" >"$DIR/node$node/server.properties"
    [ "$tls_ports" -eq 0 ] || enable_tls "$DIR/node$node" "$base"
    format "$node" "$cluster"
  done
  for ((node = 1; node <= nodes; node++)); do launch "$node"; done
  for ((node = 1; node <= nodes; node++)); do await "$node"; done
  trap - EXIT
  exports
}

# down kills the cluster and deletes all of its data.
down() {
  local folder
  for folder in "$DIR"/node[1-3]; do
    [ -d "$folder" ] || continue
    kill_node "${folder##*node}"
    rm -rf "$folder"
  done
  rm -f "$DIR/base" "$DIR/jars"
  rmdir "$DIR" 2>/dev/null || true
}

status() {
  local folder node
  [ -e "$DIR/base" ] || { printf 'no cluster in %s\n' "$DIR" >&2; return 1; }
  for folder in "$DIR"/node[1-3]; do
    node=${folder##*node}
    printf '# node %d: %s\n' "$node" "$(state "$node")"
  done
  exports
}

exports() {
  local base folder plain='' sasl=''
  base=$(cat "$DIR/base")
  for folder in "$DIR"/node[1-3]; do
    [ -d "$folder" ] || continue
    plain+=",127.0.0.1:$(plain_port "$base" "${folder##*node}")"
    sasl+=",127.0.0.1:$(sasl_port "$base" "${folder##*node}")"
  done
  printf 'export CLAIMONCE_KAFKA_BROKERS=%s\n' "${plain#,}"
  printf 'export CLAIMONCE_KAFKA_SASL_BROKERS=%s\n' "${sasl#,}"
  printf 'export CLAIMONCE_KAFKA_DIR=%q\n' "$DIR"
  [ ! -d "$DIR/node1/tls" ] || tls_exports "$DIR/node1" "$base"
}

# free_ports N [FIRST] prints the first of N consecutive free ports. Unless FIRST is given, it searches below the
# kernel's ephemeral port range, so that a stopped node's ports are still free when it restarts.
free_ports() {
  python3 - "$@" <<'END'
import random, socket, sys

def free(port):
    with socket.socket() as s:
        s.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        try:
            s.bind(("127.0.0.1", port))
        except OSError:
            return False
    return True

count = int(sys.argv[1])
firsts = [int(p) for p in sys.argv[2:]] or random.sample(range(15000, 32000), 1000)
for first in firsts:
    if all(free(first + i) for i in range(count)):
        print(first)
        sys.exit()
sys.exit(f"could not find {count} consecutive free ports starting at {firsts[0]}")
END
}

main "$@"
