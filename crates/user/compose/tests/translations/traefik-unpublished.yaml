# Such a project can be deployed without routes, and its next deploy does not publish it.
services:
  web:
    image: web:1
    labels:
      traefik.http.routers.site.rule: Host(`shop.test`) && !PathPrefix(`/metrics`)
