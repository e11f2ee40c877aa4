#!/usr/bin/env bash
# Writes new inputs for `bench commands` into this folder, and deploys the services that stand beside the measured ones.
# $1 multiplies all sizes.
set -euo pipefail
scale=$1
rm -rf public uploads

files() { # FOLDER COUNT: random files of 3 kB in folders of 100
    for folder in $(seq $(($2 / 100))); do
        mkdir -p "$1/$folder"
        head -c 300000 /dev/urandom | split -b 3000 -a 3 - "$1/$folder/$RANDOM-"
    done
}
files public $((2000 * scale))
files uploads $((2000 * scale))
head -c $((10 * scale))M /dev/urandom >large

{
    echo "x-idle: &idle {image: 'box:1', command: sh -c 'seq 1000; exec sleep 9999', init: true, stop_grace_period: 0s,"
    echo "  x-wharf: {update: {minReady: 0s, watch: 0s}}}"
    echo "services:"
    echo "  web: {<<: *idle, volumes: ['./public:/public:ro', 'data:/data']}"
    for number in $(seq 2 $((5 * scale))); do echo "  s$number: {<<: *idle, volumes: ['v$number:/data']}"; done
    echo "volumes:"
    echo "  data:"
    for number in $(seq 2 $((5 * scale))); do echo "  v$number:"; done
} >compose.yaml

object() { printf '{apiVersion: wharf/v1, kind: %s, metadata: {name: %s, namespace: other}, %s}\n---\n' "$@"; }
service() { # NUMBER REPLICAS
    object Service "s$1" "spec: {image: 'box:1', replicas: $2, command: [sh, -c, 'exec httpd -f -p 80 -h /etc'],
      env: {RANDOM: v$RANDOM, KEY: {secret: key$1}}, stopGrace: 0s, update: {minReady: 0s, watch: 0s},
      ports: [{name: http, port: 80}], routes: [{host: s$1.localhost, path: /passwd}]}"
}
for number in $(seq $((150 * scale))); do
    object Secret "key$number" "value: v$RANDOM"
    service "$number" $((number == 1))
done >all.yaml
object Job report "spec: {image: 'box:1', command: [sleep, '0'], schedule: '0 0 29 2 *'}" >>all.yaml
service 1 1 >one.yaml
wharf apply -q --no-wait -f all.yaml
wharf wait -q other/s1
# Asks every two seconds until all routes have their certificates, for at most ten minutes.
timeout 600 sh -c "while wharf get routes -A -o json | grep -c '\"pending\"'; do sleep 2; done"
