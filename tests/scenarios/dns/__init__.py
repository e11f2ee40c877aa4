"""DNS records of routes, and certificates through DNS challenges."""
