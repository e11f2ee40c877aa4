"""wharf's proxy, compared with Traefik and combined with oauth2-proxy."""
