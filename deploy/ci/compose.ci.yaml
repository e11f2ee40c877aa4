# What deploy-compose changes in a project. Previews set SITE to their host name.
services:
  web:
    # Only one namespace can publish a port, so each has a route instead. Remove the ports of other services too.
    ports: !reset []
    x-wharf:
      routes: [{host: "${SITE:-shop.example.com}", port: 8080}]
