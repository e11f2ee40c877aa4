# The changes of a project for previews and for deploy-compose. Previews set SITE to their host name.
services:
  web:
    # Only one namespace can publish a port, so each has a route instead. Remove the ports of other services too.
    ports: !reset []
    x-wharf:
      # A preview must not claim the routes of production.
      routes: !override [{host: "${SITE:-shop.example.com}", port: 8080}]
