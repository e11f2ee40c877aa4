apiVersion: wharf/v1
kind: Service
metadata: {name: web}
spec:
  image: shop/web:1
  ports:
    - "8080:80"
    - 127.0.0.1:5353:53/udp
    - 9000
  mounts:
    - ./data:/var/lib/data
    - /etc/ssl:/etc/ssl:ro
    - data:/var/lib/db
  env:
    - MODE=fast
  restart: unless-stopped
  command: npm run build && npm start
  mem_limit: 512m
  cpus: 0.5
  shm_size: 1g
  hostname: web
