services:
  app:
    image: uploads:1
    command: /busybox httpd -f -p 8080 -h /
    restart: always
    stop_grace_period: 0s
    ports: ["8083:8080"]
    depends_on:
      migrate: {condition: service_completed_successfully}
    volumes:
      - /bin/busybox:/busybox:ro
      - ./pages:/pages
      - /srv/media:/media
  front:
    image: loaded:1
    command: /busybox httpd -f -p 8080 -h /
    restart: always
    stop_grace_period: 0s
    ports: ["8084:8080"]
    volumes:
      - /bin/busybox:/busybox:ro
      - ./wiki.conf:/wiki.conf
  migrate:
    image: loaded:1
    command: /busybox sh -c 'echo migrate >>/runs/migrate'
    volumes:
      - /bin/busybox:/busybox:ro
      - /srv/runs:/runs
  seed:
    image: loaded:1
    command: /busybox sh -c 'echo seed >>/runs/seed'
    restart: "no"
    volumes:
      - /bin/busybox:/busybox:ro
      - /srv/runs:/runs
