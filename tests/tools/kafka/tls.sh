# Adds two TLS listeners with a private CA to a single node. One requires a client certificate, the other SCRAM.
# shellcheck shell=bash

mtls_address() { printf '127.0.0.1:%d' "$(($1 + 3))"; }
scram_address() { printf '127.0.0.1:%d' "$(($1 + 4))"; }

enable_tls() { # FOLDER BASE
  local tls=$1/tls name
  mkdir "$tls"
  new_certificate "$tls" ca
  for name in broker operator; do
    new_certificate "$tls" "$name" -CA "$tls/ca.pem" -CAkey "$tls/ca.key" \
      -addext basicConstraints=CA:FALSE -addext subjectAltName=IP:127.0.0.1
  done
  cat "$tls/broker.key" "$tls/broker.pem" >"$tls/keystore.pem"
  sed -i -e "/^listeners=/s|\$|,SSL://$(mtls_address "$2"),SASL_SSL://$(scram_address "$2")|" \
    -e '/^listener.security.protocol.map=/s|$|,SSL:SSL,SASL_SSL:SASL_SSL|' "$1/server.properties"
  cat >>"$1/server.properties" <<END

ssl.keystore.type=PEM
ssl.keystore.location=$tls/keystore.pem
ssl.truststore.type=PEM
ssl.truststore.location=$tls/ca.pem
listener.name.ssl.ssl.client.auth=required
listener.name.sasl_ssl.sasl.enabled.mechanisms=SCRAM-SHA-512
listener.name.sasl_ssl.scram-sha-512.sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required;
END
}

new_certificate() { # FOLDER NAME OPTION...
  openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj "/CN=$2" \
    -keyout "$1/$2.key" -out "$1/$2.pem" "${@:3}" 2>"$1/log" || { cat "$1/log" >&2; return 1; }
}

tls_exports() { # FOLDER BASE
  printf 'export CLAIMONCE_KAFKA_MTLS_BROKERS=%s\n' "$(mtls_address "$2")"
  printf 'export CLAIMONCE_KAFKA_SCRAM_BROKERS=%s\n' "$(scram_address "$2")"
  printf 'export CLAIMONCE_KAFKA_TLS_DIR=%q\n' "$1/tls"
}
