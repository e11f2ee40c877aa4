# The rules of manifests point into the Compose file, and show no credential.
services:
  first:
    image: app
    ports: ["8080:80"]
  second:
    image: app
    ports: ["8080:81"]
  third:
    image: "app:${DB_PASSWORD}!"
    mem_limit: 1k
    cap_add: [NET_ADMN]
    x-wharf:
      replicsa: 2
      routes: [{ host: "https://shop.test", port: 80 }]
