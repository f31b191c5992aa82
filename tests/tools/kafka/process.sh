# Starts, stops and inspects the processes of one cluster. kafka.sh sets DIR and HERE.
# shellcheck shell=bash

format() { # NODE CLUSTER
  java -XX:TieredStopAtLevel=1 -cp "$(cat "$DIR/jars")/*" kafka.tools.StorageTool format \
    --cluster-id "$2" --config "$DIR/node$1/server.properties" >"$DIR/node$1/log" 2>&1 || { tail -n 20 "$DIR/node$1/log" >&2; return 1; }
}

launch() { # NODE
  local folder=$DIR/node$1
  nohup java "-Xmx${CLAIMONCE_KAFKA_HEAP:-384m}" -XX:+UseSerialGC -Djava.net.preferIPv4Stack=true -Dorg.apache.logging.log4j.level=INFO \
    -cp "$(cat "$DIR/jars")/*" kafka.Kafka "$folder/server.properties" >>"$folder/log" 2>&1 </dev/null &
  printf '%d\n' "$!" >"$folder/pid"
  # Wait for the child to exec java. Until then, pid_of would not recognize it, and down would leave it running.
  until pid_of "$1" >/dev/null || ! kill -0 "$!" 2>/dev/null; do sleep 0.02; done
}

# pid_of prints the node's PID after checking its command line, because PIDs are reused and an unrelated process must
# not be killed. A zombie has no command line, so it counts as exited.
pid_of() { # NODE
  local pid
  pid=$(cat "$DIR/node$1/pid" 2>/dev/null) || return 1
  { tr '\0' ' ' <"/proc/$pid/cmdline"; } 2>/dev/null | grep -qF "kafka.Kafka $DIR/node$1/server.properties" || return 1
  printf '%d\n' "$pid"
}

state() { # NODE
  local pid
  pid=$(pid_of "$1") || { printf 'stopped\n'; return; }
  case $(awk '/^State:/ { print $2 }' "/proc/$pid/status" 2>/dev/null) in
    T) printf 'paused, pid %d\n' "$pid" ;;
    *) printf 'running, pid %d\n' "$pid" ;;
  esac
}

# await waits for the node to answer an ApiVersions request, which it does only after joining the cluster.
await() { # NODE
  local port deadline=$((SECONDS + ${CLAIMONCE_KAFKA_WAIT:-120}))
  port=$(plain_port "$(cat "$DIR/base")" "$1")
  until responds "$port"; do
    if ! pid_of "$1" >/dev/null || [ "$SECONDS" -ge "$deadline" ]; then
      printf 'Kafka node %d did not respond on port %d; last lines of its log:\n' "$1" "$port" >&2
      tail -n 30 "$DIR/node$1/log" >&2
      return 1
    fi
    sleep 0.2
  done
}

responds() { # PORT
  # shellcheck disable=SC2016 # $1 is expanded by the inner shell
  timeout 5 bash -c '
    exec 3<>"/dev/tcp/127.0.0.1/$1" || exit 1
    printf "\0\0\0\x0a\0\x12\0\0\0\0\0\x01\xff\xff" >&3
    [ "$(head -c 4 <&3 | wc -c)" -eq 4 ]' - "$1" 2>/dev/null
}

start_node() {
  if pid_of "$1" >/dev/null; then printf 'node %d is already running\n' "$1" >&2; return 1; fi
  launch "$1"
  await "$1"
}

# stop_node lets the node hand over its partitions before it exits. Without a quorum that is impossible, so the node is
# killed after a timeout.
stop_node() {
  local pid
  pid=$(pid_of "$1") || return 0
  kill -CONT "$pid"
  kill -TERM "$pid"
  ended "$1" 150 || kill_node "$1"
}

kill_node() {
  local pid
  pid=$(pid_of "$1") || return 0
  kill -KILL "$pid"
  ended "$1" 50
}

pause_node() { signal_node "$1" STOP; }
resume_node() { signal_node "$1" CONT; }

signal_node() { # NODE SIGNAL
  local pid
  pid=$(pid_of "$1") || { printf 'node %d is not running\n' "$1" >&2; return 1; }
  kill "-$2" "$pid"
}

ended() { # NODE TENTHS
  local try
  for ((try = 0; try < $2; try++)); do
    pid_of "$1" >/dev/null || return 0
    sleep 0.1
  done
  return 1
}
