# Starts RabbitMQ in the manner of its official image: root hands over the data, and the server runs as its own user.
# The first Erlang program creates $HOME/.erlang.cookie. If that is a health check, the file is root's, and the server fails.
# shellcheck shell=sh
set -eu
chown -R rabbitmq "$HOME"
exec setpriv --reuid rabbitmq --regid rabbitmq --init-groups rabbitmq-server
